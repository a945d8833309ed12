package redis_test

import (
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A layer may undo a grant, and then get the same Acquire again. The first copy of its Release would
// free that second grant.
func TestOwnerIsRefusedWhileACopyOfItsReleaseMayArrive(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, _ *goredis.Client, p *redistest.Proxy) {
		for repeater, c := range map[string]*goredis.Client{"the caller": redistest.NewClient(t, p.Addr), "go-redis": defaultClient(t, p.Addr)} {
			b := newBackend(t, c)
			warm(t, b)
			want := lease(repeater, 20*time.Second)
			held := mustAcquire(t, b, want)
			deliver := p.KeepBack(want.Owner)
			if err := b.Release(t.Context(), held); err != nil {
				mustRelease(t, b, held)
			}
			for range 2 {
				if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
					t.Errorf("%s has repeated the release: got %v, want ErrHeld", repeater, err)
				}
			}
			if !deliver() {
				t.Error("the release was not kept back")
			}
		}
	})
}

func TestOwnerWhoseReleaseHadNoReplyIsForgotten(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, _ *goredis.Client, p *redistest.Proxy) {
		b := silent(t, redistest.NewClient(t, p.Addr), redis.Options{MaxTTL: time.Second})
		want := lease("k", 100*time.Millisecond)
		p.LoseReply(1, want.Owner)
		if err := b.Release(t.Context(), want); err == nil {
			t.Fatal("the reply was not lost")
		}
		mustRelease(t, b, want)
		eventually(t, "the owner is forgotten", func() bool { return b.OwnerStates() == 0 })
	})
}
