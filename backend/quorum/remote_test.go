package quorum_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

// remoteNode is a memory backend behind a simulated connection, which all its methods use. A test
// can make the node slow, freeze it, take it down and restart it.
type remoteNode struct {
	id string

	mu           sync.Mutex
	store        *memory.Backend
	delay        time.Duration // added to each request
	down         bool          // it refuses connections
	frozen       bool          // requests wait in backlog until the node thaws
	backlog      []func()
	inFlight     int
	peakInFlight int
}

func newRemoteNodes(n int) []*remoteNode {
	all := make([]*remoteNode, n)
	for i := range all {
		all[i] = &remoteNode{id: fmt.Sprint("server ", i), store: memory.New(nil)}
	}
	return all
}

func (r *remoteNode) withLock(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *remoteNode) setDelay(d time.Duration) { r.withLock(func() { r.delay = d }) }
func (r *remoteNode) setDown(down bool)        { r.withLock(func() { r.down = down }) }
func (r *remoteNode) freeze()                  { r.withLock(func() { r.frozen = true }) }
func (r *remoteNode) restartEmpty()            { r.withLock(func() { r.store = memory.New(nil) }) }

// thaw runs the requests that came while the node was frozen, whether or not their callers still
// wait.
func (r *remoteNode) thaw() {
	r.withLock(func() {
		for _, run := range r.backlog {
			run()
		}
		r.frozen, r.backlog = false, nil
	})
}

// stateOf returns what the server has for a key, whatever the state of the connection.
func (r *remoteNode) stateOf(key string) (seen backend.Inspection) {
	r.withLock(func() { seen, _ = r.store.Inspect(context.Background(), key) })
	return seen
}

func callRemote[T any](ctx context.Context, r *remoteNode, verb func(context.Context, *memory.Backend) (T, error)) (T, error) {
	var got, none T
	var err error
	var delay time.Duration
	r.withLock(func() {
		r.inFlight++
		r.peakInFlight, delay = max(r.peakInFlight, r.inFlight), r.delay
	})
	defer r.withLock(func() { r.inFlight-- })
	time.Sleep(delay)
	done := make(chan struct{})
	run := func() {
		got, err = verb(context.Background(), r.store)
		close(done)
	}
	r.withLock(func() {
		switch {
		case r.down:
			err = &backend.Error{Err: fmt.Errorf("%w: connection refused", backend.ErrUnavailable), Unsent: true}
			close(done)
		case r.frozen:
			r.backlog = append(r.backlog, run)
		default:
			run()
		}
	})
	select {
	case <-done:
		return got, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (r *remoteNode) do(ctx context.Context, verb func(context.Context, *memory.Backend) error) error {
	_, err := callRemote(ctx, r, func(ctx context.Context, m *memory.Backend) (struct{}, error) { return struct{}{}, verb(ctx, m) })
	return err
}

// Acquire counts the term from the request's arrival, as a server does.
func (r *remoteNode) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return callRemote(ctx, r, func(ctx context.Context, m *memory.Backend) (backend.Lease, error) {
		want.Start = time.Now()
		return m.Acquire(ctx, want)
	})
}

func (r *remoteNode) Renew(ctx context.Context, held backend.Lease) error {
	return r.do(ctx, func(ctx context.Context, m *memory.Backend) error { return m.Renew(ctx, held) })
}

func (r *remoteNode) Release(ctx context.Context, held backend.Lease) error {
	return r.do(ctx, func(ctx context.Context, m *memory.Backend) error { return m.Release(ctx, held) })
}

func (r *remoteNode) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	return r.do(ctx, func(ctx context.Context, m *memory.Backend) error { return m.Describe(ctx, held, by) })
}

func (r *remoteNode) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	return r.do(ctx, func(ctx context.Context, m *memory.Backend) error { return m.Park(ctx, held, d, by) })
}

func (r *remoteNode) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	return callRemote(ctx, r, func(ctx context.Context, m *memory.Backend) (backend.Lease, error) { return m.Transfer(ctx, from, to) })
}

func (r *remoteNode) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	return callRemote(ctx, r, func(ctx context.Context, m *memory.Backend) (backend.Inspection, error) { return m.Inspect(ctx, key) })
}

func (r *remoteNode) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	return callRemote(ctx, r, func(ctx context.Context, m *memory.Backend) (time.Duration, error) { return m.Revoke(ctx, key, token) })
}

func (r *remoteNode) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	return callRemote(ctx, r, func(ctx context.Context, m *memory.Backend) ([]backend.Listing, error) { return m.List(ctx, prefix) })
}

// mustAcquireOnAllNodes acquires a key and waits until every node that answers has it.
func mustAcquireOnAllNodes(t *testing.T, q *quorum.Backend, want backend.Lease) backend.Lease {
	t.Helper()
	held, err := q.Acquire(t.Context(), want)
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * ms)
	return held
}

// wantFree checks that no server has the key.
func wantFree(t *testing.T, nodes []*remoteNode, key string) {
	t.Helper()
	for i, n := range nodes {
		if seen := n.stateOf(key); seen.Held {
			t.Fatalf("node %d has %q for another %v, want it free", i, key, seen.Left)
		}
	}
}
