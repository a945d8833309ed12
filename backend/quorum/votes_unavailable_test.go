package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// newFailingNode returns a node that answers each call with err. If err is errConnectionCut, the
// node never answers.
func newFailingNode(err error) backend.Backend {
	d := backendtest.New(memory.New(nil))
	d.OnRequest(func(ctx context.Context, _ backendtest.Call) error {
		if err == errConnectionCut {
			<-ctx.Done()
			return ctx.Err()
		}
		return err
	})
	return d
}

// Acquire's error matches ErrUnavailable as long as a majority of the nodes may still recover. If
// permanent errors rule out a majority, the attempt fails at once, without waiting for silent
// nodes.
func TestErrUnavailableMeansAMajorityMayRecover(t *testing.T) {
	permanent, refused := errors.New("wrong password"), fmt.Errorf("%w: connection refused", backend.ErrUnavailable)
	for name, c := range map[string]struct {
		nodes     []error
		transient bool
		within    time.Duration
	}{
		"two refuse connections":        {nodes: []error{refused, refused, nil}, transient: true, within: 5 * ms},
		"two are silent":                {nodes: []error{errConnectionCut, errConnectionCut, nil}, transient: true, within: 2 * time.Second},
		"one is silent, one will never": {nodes: []error{errConnectionCut, permanent, nil}, transient: true, within: 2 * time.Second},
		"two never will":                {nodes: []error{permanent, permanent, nil}, transient: false, within: 5 * ms},
		"two never will, one is silent": {nodes: []error{permanent, permanent, errConnectionCut}, transient: false, within: 5 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var nodes []backend.Backend
				for _, err := range c.nodes {
					nodes = append(nodes, newFailingNode(err))
				}
				q, err := quorum.New(nodes, nil)
				if err != nil {
					t.Fatal(err)
				}
				for i := range 5 { // repeat, to also cover attempts after nodes are set aside
					begun := time.Now()
					_, err := q.Acquire(t.Context(), leaseFor(fmt.Sprint(i)))
					if took := time.Since(begun); errors.Is(err, backend.ErrUnavailable) != c.transient || err == nil || took > c.within {
						t.Errorf("attempt %d: %v after %v, want within %v that it passes: %v", i, err, took, c.within, c.transient)
					}
					_ = q.Release(t.Context(), leaseFor(fmt.Sprint(i)))
					time.Sleep(100 * ms)
				}
				if err := q.Close(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// Release skips dead nodes that were never sent the Acquire, so that they don't delay a program's
// shutdown.
func TestReleaseSkipsNodesThatNeverGotTheAcquire(t *testing.T) {
	for _, unsent := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			down, alive := &backend.Error{Err: backend.ErrUnavailable, Unsent: unsent}, backendtest.New(memory.New(nil))
			dead := func() backend.Backend {
				d := backendtest.New(memory.New(nil))
				d.OnRequest(func(context.Context, backendtest.Call) error {
					time.Sleep(5 * ms) // let the live node grant the lease first
					return down
				})
				return d
			}
			q, err := quorum.New([]backend.Backend{dead(), dead(), alive}, nil)
			if err != nil {
				t.Fatal(err)
			}
			want := leaseFor("a")
			if _, err := q.Acquire(t.Context(), want); !errors.Is(err, backend.ErrUnavailable) {
				t.Fatalf("got %v, want ErrUnavailable", err)
			}
			if err := q.Release(t.Context(), want); (err == nil) != unsent {
				t.Errorf("Release: got %v, want success: %v", err, unsent)
			}
			if err := q.Close(t.Context()); err != nil {
				t.Error(err)
			}
			if got := fmt.Sprint(alive.Verbs()); got != "[acquire release]" {
				t.Errorf("the node that is alive got %s, want an acquire and its release", got)
			}
		})
	}
}
