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

// A term counts from the arrival of its Acquire. So a Release has to undo or refuse that request
// even if the term ended long ago by the caller's clock.
func TestReleaseStopsAnAcquireOfAnyAge(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		for _, unordered := range []bool{false, true} {
			b := silent(t, redistest.NewClient(t, p.Addr), redis.Options{Unordered: unordered})
			warm(t, b)
			for _, arrivesFirst := range []bool{true, false} {
				old := lease("k", 20*time.Second)
				old.Start = old.Start.Add(-time.Hour)
				deliver := p.KeepBack(old.Owner)
				if _, err := b.Acquire(t.Context(), old); err == nil {
					t.Fatal("the request was not kept back")
				}
				b.ForgetOwners() // as after a long time
				if arrivesFirst {
					deliver()
				}
				mustRelease(t, b, old)
				if !deliver() || len(locks(t, direct)) > 0 {
					t.Errorf("unordered: %v, the Acquire arrives first: %v: the locks are %q", unordered, arrivesFirst, locks(t, direct))
				}
			}
		}
	})
}

// Nobody releases an attempt that was refused, so the backend has to undo an earlier copy of the
// request itself, even if its first try fails.
func TestRefusedAttemptIsUndoneAfterAnOutage(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		b, other := newBackend(t, redistest.NewClient(t, p.Addr)), newBackend(t, direct)
		warm(t, b)
		held, want := mustAcquire(t, other, lease("k", 30*time.Second)), lease("k", 30*time.Second)
		deliver := p.KeepBack(want.Owner)
		if _, err := b.Acquire(t.Context(), want); err == nil || errors.Is(err, backend.ErrHeld) {
			t.Fatalf("the request was not kept back: %v", err)
		}
		lost := p.LoseRequest(2, want.Owner) // the release that follows the repeat
		if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("the repeat: %v, want ErrHeld", err)
		}
		<-lost
		eventually(t, "the owner has a tombstone", func() bool {
			return direct.ZScore(t.Context(), redis.TombsKey("k"), redis.Unawaited+want.Owner).Err() == nil
		})
		mustRelease(t, other, held)
		if !deliver() || len(locks(t, direct)) > 0 {
			t.Errorf("the locks are %q", locks(t, direct))
		}
	})
}
