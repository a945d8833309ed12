package watch_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/watch"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

type reports []error

func (r *reports) Report(err error) { *r = append(*r, err) }

func TestAttemptOnASilentStoreIsReportedUnlessCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := backendtest.New(memory.New(nil))
		store.OnAcquire(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return backend.Lease{}, ctx.Err()
		})
		s, err := mutex.NewSession(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())

		var got reports
		cancelled, cancel := context.WithCancel(t.Context())
		time.AfterFunc(2*time.Second, cancel)
		watch.Attempt(&got, s.Mutex("k").Lock(cancelled))
		timedOut, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		watch.Attempt(&got, s.Mutex("k").Lock(timedOut))
		if len(got) != 1 || !errors.Is(got[0], context.DeadlineExceeded) {
			t.Errorf("got the reports %v, want only the attempt that has timed out", got)
		}
	})
}
