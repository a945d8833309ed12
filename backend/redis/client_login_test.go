package redis_test

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// scripts/test.sh oldest runs these tests with the go-redis that users get, so they have to be short ones.
func TestEachWayToLogInGrantsLocks(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		for way, o := range s.Logins() {
			t.Run(way, func(t *testing.T) {
				o.ConnMaxLifetime = time.Nanosecond // so that each request has to log in
				for _, plain := range []bool{false, true} {
					b := newQuietBackend(t, newClosingClient(t, *o), redis.Options{Plain: plain})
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

func TestEachWayToLogInDrawsTokensWithoutScripts(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		logins := s.Logins()
		if err := s.Look().Do(t.Context(), "ACL", "SETUSER", logins["Password"].Username, "-@scripting").Err(); err != nil {
			t.Fatal(err)
		}
		for way, o := range logins {
			o.ConnMaxLifetime = time.Nanosecond
			if _, err := newTokens(t, newClosingClient(t, *o)).Next(t.Context(), "k", 0); err != nil {
				t.Errorf("%s: %v", way, err)
			}
		}
	})
}

func newClosingClient(t *testing.T, o goredis.Options) *goredis.Client {
	c := goredis.NewClient(&o)
	t.Cleanup(func() { c.Close() })
	return c
}
