package quorum_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// freezer simulates frozen nodes. It queues their requests, and delivers them on thaw.
type freezer struct {
	mu          sync.Mutex
	nodes       map[int]bool
	queued      []func()     // messages to frozen nodes, in order
	queuedTotal atomic.Int64 // the number of messages ever queued
}

// wrap puts the freezer in front of a node. A call blocks while the node is frozen. If ctx ends,
// the message stays queued in its order, as it would in a socket.
func (f *freezer) wrap(node int, b backend.Backend) backend.Backend {
	return backendtest.Through(b, func(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
		time.Sleep(ms)
		var got backend.Lease
		var err error
		done := make(chan struct{})
		f.mu.Lock()
		frozen := f.nodes[node]
		if frozen {
			f.queuedTotal.Add(1)
			f.queued = append(f.queued, func() { got, err = next(ctx, c.Lease); close(done) })
		}
		f.mu.Unlock()
		if !frozen {
			return next(ctx, c.Lease)
		}
		select {
		case <-done:
			return got, err
		case <-ctx.Done():
			return backend.Lease{}, ctx.Err()
		}
	})
}

func (f *freezer) freeze(nodes ...int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.nodes = make(map[int]bool)
	for _, n := range nodes {
		f.nodes[n] = true
	}
}

func (f *freezer) thaw() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.nodes = nil
	for _, do := range f.queued {
		do()
	}
	f.queued = nil
}

func newFreezableQuorum(t *testing.T, c cluster) (*quorum.Backend, *freezer) {
	f := &freezer{}
	var nodes []backend.Backend
	for i, s := range c {
		nodes = append(nodes, f.wrap(i, s))
	}
	q, err := quorum.New(nodes, nil)
	if err != nil {
		t.Fatal(err)
	}
	return q, f
}
