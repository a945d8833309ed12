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

// Waiters poll inside Wait, where the session can't limit their requests. So the backend itself
// must apply the session's MaxInFlight.
func TestMaxInFlightOfASessionGovernsItsRequests(t *testing.T) {
	const keys = 100
	for maxInFlight, want := range map[int]int64{3: 3, 0: keys, 80: 80, -1: keys} {
		for _, waiting := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				server := newFakeServer(time.Microsecond)
				c := newClient(t, server, false, nil)
				wantErrorIs(t, "Check", c.Check(t.Context()), nil)
				s, err := mutex.NewSession(c.Backend, &mutex.Options{MaxInFlight: maxInFlight})
				wantErrorIs(t, "NewSession", err, nil)
				var callers sync.WaitGroup
				lockAll := func() {
					for i := range keys {
						callers.Go(func() { _ = s.Mutex(strconv.Itoa(i)).Lock(t.Context()) })
					}
					synctest.Wait()
				}

				if waiting {
					rival := newCheckedClient(t, server)
					for i := range keys {
						mustAcquire(t, rival, newLease(strconv.Itoa(i), "rival", time.Minute))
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
				wantErrorIs(t, "Close", s.Close(t.Context()), nil)
				callers.Wait()
			})
		}
	}
}
