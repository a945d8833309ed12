package small_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/repo/manual/small"
)

func TestConformance(t *testing.T) {
	conformance.Run(t, conformance.Harness{
		New:    func(testing.TB) backend.Backend { return new(small.Backend) },
		Around: synctest.Test, // virtual time; only for a store in memory
	})
}

func onAQuorum(ctx context.Context, a, b, c backend.Backend, work func(context.Context) error) error {
	nodes := []backend.Backend{a, b, c} // each has passed the suite
	q, err := quorum.New(nodes, nil)    // package backend/quorum
	if err != nil {
		return err
	}
	defer q.Close(ctx) // waits for the slower nodes, and closes none of them

	locks, err := mutex.NewSession(q, nil)
	if err != nil {
		return err
	}
	defer locks.Close(ctx)

	return locks.Mutex("report").TryDo(ctx, work)
}

// The second process can reach only two of the three nodes. Those two nodes must still deny it the
// lock until the first process has finished.
func TestQuorumOfSmallBackendsSurvivesOneFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := new(small.Backend), new(small.Backend), new(small.Backend)
		down := backend.NewLayer(backend.Hooks{Around: func(context.Context, backend.Call) (backend.Reply, error) {
			return backend.Reply{}, backend.Unavailable(errors.New("the node is down"))
		}})
		second := func() error {
			return onAQuorum(t.Context(), a, b, down(c), func(context.Context) error { return nil })
		}
		err := onAQuorum(t.Context(), a, b, c, func(context.Context) error {
			synctest.Wait() // until all three nodes have the lease
			if err := second(); !errors.Is(err, mutex.ErrHeld) {
				t.Errorf("during the first hold: got %v, want ErrHeld", err)
			}
			return nil
		})
		if err := errors.Join(err, second()); err != nil {
			t.Error(err)
		}
	})
}

func TestQuorumOfSmallBackendsConforms(t *testing.T) {
	conformance.Run(t, conformance.Harness{
		New: func(t testing.TB) backend.Backend {
			q, err := quorum.New([]backend.Backend{new(small.Backend), new(small.Backend), new(small.Backend)}, nil)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { q.Close(context.Background()) })
			return q
		},
		Around: synctest.Test,
	})
}
