package mutex_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// During an outage, the session must not keep a goroutine for each lease that it has yet to
// release. It must release all those leases when the outage is over.
func TestOutageDoesNotPileUpGoroutines(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		const many = 3000
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if _, err := n.Inner.Acquire(ctx, l); err != nil {
				t.Error(err)
			}
			return backend.Lease{}, errLinkDown // the lease was granted, but the reply is lost
		})
		n.OnRelease(func(context.Context, backend.Lease) error {
			time.Sleep(time.Second)
			return errLinkDown
		})
		s, err := mutex.NewSession(n, &mutex.Options{TTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		before := runtime.NumGoroutine()
		for i := range many {
			wantErr(t, s.Mutex(fmt.Sprint("key-", i)).Lock(t.Context()), errLinkDown)
		}
		synctest.Wait()
		if got := runtime.NumGoroutine() - before; got > 600 {
			t.Errorf("%d goroutines for %d attempts", got, many)
		}
		n.OnAcquire(nil)
		time.Sleep(time.Minute)
		n.OnRelease(nil)
		time.Sleep(2 * time.Second)
		// Allow a margin: NumGoroutine may include up to 32 goroutines that have ended, while the
		// runtime moves them between its internal lists.
		if got := runtime.NumGoroutine() - before; got > 64 {
			t.Errorf("%d goroutines when all is well again", got)
		}
		if err := s.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		for i := range many {
			l := backend.Lease{Key: fmt.Sprint("key-", i), Owner: "next", TTL: time.Second, Start: time.Now()}
			if _, err := n.Inner.Acquire(t.Context(), l); err != nil {
				t.Fatalf("%s is not free: %v", l.Key, err)
			}
		}
	})
}
