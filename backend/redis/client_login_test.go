package redis_test

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// scripts/test.sh oldest runs this test with the go-redis that users get, so it has to be a short one.
func TestEachWayToLogInGrantsLocks(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		for way, o := range s.Logins() {
			t.Run(way, func(t *testing.T) {
				for _, plain := range []bool{false, true} {
					o := *o
					o.ConnMaxLifetime = time.Nanosecond // so that each request has to log in
					c := goredis.NewClient(&o)
					t.Cleanup(func() { c.Close() })
					b := newQuietBackend(t, c, redis.Options{Plain: plain})
					held, err := b.Acquire(t.Context(), newLease(way, 20*time.Second))
					if err == nil {
						err = b.Renew(t.Context(), held)
					}
					if err != nil {
						t.Fatal(err)
					}
					mustRelease(t, b, held)
				}
			})
		}
	})
}
