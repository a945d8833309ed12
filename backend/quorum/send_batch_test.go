package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/batch"
)

const batchRoundTrip = 10 * time.Millisecond

// batchingNode is a node in memory that also takes batches. Each request and each batch takes batchRoundTrip.
type batchingNode struct {
	backend.Backend

	excludedKey string      // Prepare leaves this key out
	losesReply  atomic.Bool // batches take effect, but get no answer
	hangsUp     atomic.Bool // batches take effect and fail, and no Acquire can be sent

	mu    sync.Mutex
	sizes []int // of the batches so far
}

func (n *batchingNode) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if n.hangsUp.Load() {
		return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: backend.ErrUnavailable, Unsent: true}
	}
	time.Sleep(batchRoundTrip)
	return n.Backend.Acquire(ctx, want)
}

func (n *batchingNode) Renew(ctx context.Context, held backend.Lease) error {
	time.Sleep(batchRoundTrip)
	return n.Backend.Renew(ctx, held)
}

func (n *batchingNode) Release(ctx context.Context, held backend.Lease) error {
	time.Sleep(batchRoundTrip)
	return n.Backend.Release(ctx, held)
}

func (n *batchingNode) TakesBatches() bool { return true }

func (n *batchingNode) Prepare(kind batch.Kind, requests []batch.Request) func(context.Context) error {
	var members []*batch.Request
	for i := range requests {
		if r := &requests[i]; r.Lease.Key != n.excludedKey {
			r.State, members = batch.Undecided, append(members, r)
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sizes = append(n.sizes, len(members))
	return func(ctx context.Context) error {
		time.Sleep(batchRoundTrip)
		for _, r := range members {
			got, err := r.Lease, error(nil)
			if kind.Op == backend.OpRelease {
				err = n.Backend.Release(ctx, r.Lease)
			} else {
				got, err = n.Backend.Acquire(ctx, r.Lease)
			}
			if !n.losesReply.Load() && !n.hangsUp.Load() {
				r.State, r.Lease, r.Err = batch.Decided, got, err
			}
		}
		if n.hangsUp.Load() {
			return backend.ErrUnavailable
		} else if n.losesReply.Load() {
			<-ctx.Done()
		}
		return ctx.Err()
	}
}

func (n *batchingNode) batchSizes() []int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.sizes)
}

// withBatchingNode runs a test in a bubble, on a quorum of one node. If forced is set, each batch stays open for a
// nanosecond, so that it gets all requests of that instant.
func withBatchingNode(t *testing.T, forced bool, test func(t *testing.T, q *quorum.Backend, n *batchingNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &batchingNode{Backend: memory.New(nil)}
		q, err := quorum.New([]backend.Backend{n}, nil)
		if err != nil {
			t.Fatal(err)
		}
		batch.Enable(q, []batch.Node{n})
		if forced {
			batch.Force(q, func() { time.Sleep(time.Nanosecond) })
		}
		test(t, q, n)
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func numberedLease(i int) backend.Lease {
	return backend.Lease{Key: fmt.Sprint("k", i), Owner: fmt.Sprint("owner", i), TTL: time.Minute}
}

// callTogether makes n calls at once, and returns their errors.
func callTogether(n int, call func(i int) error) []error {
	errs := make([]error, n)
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { errs[i] = call(i) })
	}
	calls.Wait()
	return errs
}

func cycleOnce(ctx context.Context, q *quorum.Backend, i int) error {
	held, err := q.Acquire(ctx, numberedLease(i))
	if err != nil {
		return err
	}
	return q.Release(ctx, held)
}

func TestOnlyABusyQuorumFormsBatches(t *testing.T) {
	for callers, wantsBatches := range map[int]bool{15: false, 500: true} {
		withBatchingNode(t, false, func(t *testing.T, q *quorum.Backend, n *batchingNode) {
			waiting, stop := context.WithCancel(t.Context())
			var waiters sync.WaitGroup
			for i := range 20 {
				waiters.Go(func() { _, _ = q.Wait(waiting, numberedLease(-1-i)) })
			}
			synctest.Wait()
			began := time.Now()
			if err := errors.Join(callTogether(callers, func(i int) error { return cycleOnce(t.Context(), q, i) })...); err != nil {
				t.Error(err)
			}
			if sizes := n.batchSizes(); (len(sizes) > 0) != wantsBatches {
				t.Errorf("%d callers beside 20 waiters formed the batches %v", callers, sizes)
			}
			if took := time.Since(began); took != 2*batchRoundTrip {
				t.Errorf("%d callers took %v, want two round trips", callers, took)
			}
			stop()
			waiters.Wait()
		})
	}
}

func TestBatchHasALimitedSize(t *testing.T) {
	withBatchingNode(t, true, func(t *testing.T, q *quorum.Backend, n *batchingNode) {
		callTogether(200, func(i int) error { return cycleOnce(t.Context(), q, i) })
		if got := slices.Sorted(slices.Values(n.batchSizes())); !slices.Equal(got, []int{72, 72, 128, 128}) {
			t.Errorf("200 cycles formed the batches %v", got)
		}
	})
}

func TestCancelledCallerDoesNotEndItsBatch(t *testing.T) {
	withBatchingNode(t, true, func(t *testing.T, q *quorum.Backend, n *batchingNode) {
		ctx, cancel := context.WithTimeout(t.Context(), batchRoundTrip/2)
		defer cancel()
		first := make(chan error)
		go func() { first <- cycleOnce(ctx, q, 0) }()
		synctest.Wait()
		if err := cycleOnce(t.Context(), q, 1); err != nil || n.batchSizes()[0] != 2 {
			t.Errorf("the second of the batches %v got %v", n.batchSizes(), err)
		}
		if err := <-first; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the first got %v", err)
		}
	})
}

func TestSilentBatchDelaysOnlyItsMembersAndIsReleased(t *testing.T) {
	withBatchingNode(t, true, func(t *testing.T, q *quorum.Backend, n *batchingNode) {
		held, err := q.Acquire(t.Context(), numberedLease(9))
		if err != nil {
			t.Fatal(err)
		}
		n.excludedKey = numberedLease(2).Key
		n.losesReply.Store(true)
		began, took := time.Now(), make([]time.Duration, 4)
		errs := callTogether(4, func(i int) (err error) {
			defer func() { took[i] = time.Since(began).Round(time.Millisecond) }()
			if i == 3 {
				return q.Renew(t.Context(), held)
			}
			_, err = q.Acquire(t.Context(), numberedLease(i))
			return err
		})
		if !errors.Is(errs[0], backend.ErrUnavailable) || !errors.Is(errs[1], backend.ErrUnavailable) || errs[2] != nil || errs[3] != nil {
			t.Errorf("got %v, want that only the two members fail", errs)
		}
		if want := []time.Duration{time.Second, time.Second, batchRoundTrip, batchRoundTrip}; !slices.Equal(took, want) {
			t.Errorf("the calls took %v, want %v", took, want)
		}

		n.losesReply.Store(false)
		wantFreeAfterRelease(t, q, numberedLease(0))
	})
}

func TestUndecidedBatchIsReleasedIfNothingElseWasSent(t *testing.T) {
	withBatchingNode(t, true, func(t *testing.T, q *quorum.Backend, n *batchingNode) {
		n.hangsUp.Store(true)
		if _, err := q.Acquire(t.Context(), numberedLease(0)); !errors.Is(err, backend.ErrUnavailable) {
			t.Fatalf("got %v", err)
		}
		n.hangsUp.Store(false)
		wantFreeAfterRelease(t, q, numberedLease(0))
	})
}

func wantFreeAfterRelease(t *testing.T, q *quorum.Backend, attempt backend.Lease) {
	t.Helper()
	if err := q.Release(t.Context(), attempt); err != nil {
		t.Error(err)
	}
	attempt.Owner = "next"
	if _, err := q.Acquire(t.Context(), attempt); err != nil {
		t.Errorf("the batch has left a key behind: %v", err)
	}
}
