package redis_test

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/receipt"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// foundGone acquires want, calls meanwhile, and reports whether the Release finds the lease gone.
func foundGone(t *testing.T, b backend.Backend, want backend.Lease, meanwhile func()) bool {
	t.Helper()
	held, err := b.Acquire(t.Context(), want)
	if err != nil {
		t.Fatal(err)
	}
	meanwhile()
	r := receipt.New(t.Context())
	if err := b.Release(r, held); err != nil {
		t.Fatal(err)
	}
	return r.Gone()
}

func TestReleaseTellsALossFromItsOwnCopy(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		for key, o := range map[string]redis.Options{"default": {}, "reader": {}, "unordered": {Unordered: true}, "plain": {Plain: true}} {
			b := silent(t, defaultClient(t, p.Addr), o)
			fresh := func() backend.Lease {
				want := lease(key, 30*time.Second)
				want.Reader = key == "reader"
				return want
			}
			if foundGone(t, b, fresh(), func() {}) {
				t.Errorf("%s: a lease that was held is gone", key)
			}
			if !foundGone(t, b, fresh(), func() { direct.Del(t.Context(), key) }) {
				t.Errorf("%s: a lease that was deleted is not gone", key)
			}
			if o.Plain {
				// Without a token, Release returns nil even if another owner has the key.
				if !foundGone(t, b, fresh(), func() { direct.Set(t.Context(), key, "another", 0) }) {
					t.Errorf("%s: a lease that was taken over is not gone", key)
				}
				continue // the client does not repeat a transaction
			}
			want := fresh()
			var lost <-chan struct{}
			if foundGone(t, b, want, func() { lost = p.LoseReply(1, want.Owner) }) {
				t.Errorf("%s: a lease that the client has released twice is gone", key)
			}
			<-lost
		}
	})
}
