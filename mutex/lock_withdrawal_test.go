package mutex_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func TestFailingBackgroundReleasesDoNotKeepAnotherKeyLocked(t *testing.T) {
	// The store grants "k" but the reply never arrives. For all other keys, the server is down.
	faulty := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		reply, err := c.Next(ctx)
		switch {
		case c.Keys()[0] != "k":
			return backend.Reply{}, backend.ErrUnavailable
		case c.Op == backend.OpAcquire:
			<-ctx.Done()
			return backend.Reply{}, ctx.Err()
		}
		return reply, err
	}})
	for _, maxInFlight := range []int{0, 1} {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			s := newSession(t, faulty(b), &mutex.Options{MaxInFlight: maxInFlight})
			defer s.Close(t.Context())
			for i := range 70 {
				wantErr(t, doWithin(t, ms, s.Mutex(strconv.Itoa(i)).Do), backend.ErrUnavailable)
			}
			wantErr(t, doWithin(t, ms, s.Mutex("k").Do), context.DeadlineExceeded)
			synctest.Wait()
			wantNoErr(t, doWithin(t, ms, newMutex(t, b, nil).Do))
		})
	}
}
