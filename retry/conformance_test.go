package retry_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/retry"
)

func TestConformance(t *testing.T) {
	conformance.Run(t, conformance.Harness{
		New: func(testing.TB) backend.Backend {
			return backend.Wrap(memory.New(nil), retry.Middleware(retry.FullJitter(ms, 10*ms)))
		},
		Around: synctest.Test,
	})
}

// The contract also holds over a link that loses a request or a reply of every attempt.
func TestConformanceOverALossyLink(t *testing.T) {
	effort.Full(t, "the suite through layers")
	conformance.Run(t, conformance.Harness{
		New: func(testing.TB) backend.Backend {
			return backend.Wrap(newLossyBackend(), retry.Middleware(retry.Constant(ms)))
		},
		Around: synctest.Test,
	})
}

// newLossyBackend returns a backend that loses two messages of each owner: the reply to the first
// Acquire, and the request of the first Release. If an owner never called Acquire, its Release is
// delivered, so that the suite sees a plain ErrLost.
func newLossyBackend() backend.Backend {
	d := backendtest.New(memory.New(nil))
	var seen sync.Map
	lose := func(verb string) backendtest.CallHook {
		return func(ctx context.Context, c backendtest.Call) error {
			if c.Verb != verb || ctx.Err() != nil || c.Lease.Validate() != nil {
				return nil
			}
			if _, acquired := seen.Load(backendtest.Acquire + c.Lease.Owner); verb == backendtest.Release && !acquired {
				return nil
			}
			if _, again := seen.LoadOrStore(verb+c.Lease.Owner, true); again {
				return nil
			}
			return errLinkDown
		}
	}
	d.OnReply(lose(backendtest.Acquire))
	d.OnRequest(lose(backendtest.Release))
	return d
}
