package redis_test

import (
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// hangUp has the server close all connections but that of c.
func hangUp(t *testing.T, c goredis.UniversalClient) {
	t.Helper()
	if err := c.Do(t.Context(), "client", "kill", "type", "normal").Err(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(20 * time.Millisecond) // so that the end of them has arrived
}

// A server, a sentinel that ends a failover, or a proxy that reloads closes connections
// between two calls of a busy client.
func TestConnectionClosedBetweenTwoCallsCostsNoCall(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := byURL(t, s.Addr)
		warm(t, b)
		for _, callers := range []int{1, 20} {
			for range 10 {
				var all sync.WaitGroup
				for i := range callers {
					all.Go(func() {
						for range 5 {
							want := lease(string(rune('a'+i)), 20*time.Second)
							if _, err := b.Acquire(t.Context(), want); err != nil {
								t.Errorf("%d callers: acquire: %v", callers, err)
							}
							if err := b.Release(t.Context(), want); err != nil {
								t.Errorf("%d callers: release: %v", callers, err)
							}
						}
					})
				}
				all.Wait()
				hangUp(t, s.Client())
			}
		}
	})
}
