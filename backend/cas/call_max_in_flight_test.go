package cas_test

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// Waiters poll from within Wait, where only the backend can hold them back.
func TestMaxInFlightOfASessionGovernsItsRequests(t *testing.T) {
	const keys = 100
	for maxInFlight, want := range map[int]int64{3: 3, 0: keys, 80: 80, -1: keys} {
		for _, waiting := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				server := newServer(time.Microsecond)
				c := connect(t, server, false, nil)
				is(t, "Check", c.Check(t.Context()), nil)
				s, err := mutex.NewSession(c.Backend, &mutex.Options{MaxInFlight: maxInFlight})
				is(t, "NewSession", err, nil)
				var callers sync.WaitGroup
				lockAll := func() {
					for i := range keys {
						callers.Go(func() { _ = s.Mutex(strconv.Itoa(i)).Lock(t.Context()) })
					}
					synctest.Wait()
				}

				if waiting {
					rival := checked(t, server)
					for i := range keys {
						acquire(t, rival, lease(strconv.Itoa(i), "rival", time.Minute))
					}
					lockAll()
					time.Sleep(100 * time.Millisecond)
					synctest.Wait()
				}
				var inFlight atomic.Int64
				c.setRoute(func(ctx context.Context, _ request) error {
					inFlight.Add(1)
					<-ctx.Done()
					return ctx.Err()
				})
				if !waiting {
					lockAll()
				}
				time.Sleep(2 * time.Second)
				if got := inFlight.Load(); got != want {
					t.Errorf("MaxInFlight %d, waiting %v: got %d requests in flight, want %d", maxInFlight, waiting, got, want)
				}

				c.setRoute(nil)
				is(t, "Close", s.Close(t.Context()), nil)
				callers.Wait()
			})
		}
	}
}
