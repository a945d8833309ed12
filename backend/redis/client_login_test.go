package redis_test

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// scripts/test.sh oldest runs this test with the go-redis that users get, so it has to be a short one.
func TestEachWayToLogInGrantsLocks(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		for way, o := range s.Logins() {
			t.Run(way, func(t *testing.T) {
				b := newBackendOwningClient(t, goredis.NewClient(o))
				held := mustAcquire(t, b, newLease(way, 20*time.Second))
				if err := b.Renew(t.Context(), held); err != nil {
					t.Fatal(err)
				}
				mustRelease(t, b, held)
			})
		}
	})
}
