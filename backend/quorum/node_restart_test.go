package quorum_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// guardedNode is a remoteNode that is quarantined for ten seconds after a restart.
type guardedNode struct {
	*remoteNode
	quarantineEnds time.Time
}

func newGuardedNodes(n int) (all []*guardedNode) {
	for _, r := range newRemoteNodes(n) {
		all = append(all, &guardedNode{remoteNode: r})
	}
	return all
}

func (w *guardedNode) restart() {
	w.restartEmpty()
	w.withLock(func() { w.down, w.quarantineEnds = false, time.Now().Add(10*time.Second) })
}

func (w *guardedNode) Quarantined(context.Context) (err error) {
	w.withLock(func() {
		if left := time.Until(w.quarantineEnds); left > 0 {
			err = &quorum.UncountedError{Reason: quorum.Recovering, Left: left}
		}
	})
	return err
}

func (w *guardedNode) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	why := w.Quarantined(ctx)
	if why != nil && !quorum.IsRepair(ctx) {
		return backend.Lease{}, why
	}
	got, err := w.remoteNode.Acquire(ctx, want)
	if err != nil {
		return got, err
	}
	return got, why
}

func renewFor(t *testing.T, q *quorum.Backend, held backend.Lease, d time.Duration) {
	t.Helper()
	for range d / time.Second {
		held.Start = time.Now()
		if err := q.Renew(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
	}
}

func TestHolderIsKnownThroughARollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newGuardedNodes(3)
		q := quorumOf(t, nodes...)
		held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
		if err := q.Describe(t.Context(), held, nightlyHolder); err != nil {
			t.Fatal(err)
		}
		for i, n := range nodes {
			n.setDown(true)
			renewFor(t, q, held, time.Second)
			if seen, err := q.Inspect(t.Context(), "k"); err != nil || seen.Token != held.Token || seen.Holder == nil {
				t.Errorf("while node %d is down: got %+v, %v", i, seen, err)
			}
			n.restart()
			renewFor(t, q, held, 12*time.Second)
		}
	})
}

func TestInspectTrustsQuarantinedNodeOnlyIfKeyIsHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newGuardedNodes(3)
		q := quorumOf(t, nodes...)
		nodes[2].setDown(true)
		held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
		nodes[2].setDown(false)
		nodes[0].restart()
		if seen, err := q.Inspect(t.Context(), "k"); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("Inspect of a valid hold that one node has: got %+v, %v; want ErrUnavailable", seen, err)
		}
		if _, err := nodes[0].remoteNode.Acquire(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		if seen, err := q.Inspect(t.Context(), "k"); err != nil || !seen.Held {
			t.Errorf("Inspect after a repair: got %+v, %v", seen, err)
		}
		if seen, err := q.Inspect(t.Context(), "other"); err != nil || seen.Held {
			t.Errorf("Inspect of a free key: got %+v, %v", seen, err)
		}
		nodes[1].setDown(true)
		if all, err := q.List(t.Context(), ""); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("List with one node that counts: got %+v, %v; want ErrUnavailable", all, err)
		}
	})
}

// OnNode must report a restarted node as back only when its quarantine is over, even in a process
// that only renews and so can't learn that from an Acquire.
func TestNodeIsBackOnlyAfterItsQuarantine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newGuardedNodes(3)
		var mu sync.Mutex
		var told []string
		q, err := quorum.New([]backend.Backend{nodes[0], nodes[1], nodes[2]}, &quorum.Options{OnNode: func(s backend.NodeState) {
			mu.Lock()
			defer mu.Unlock()
			_, quarantined := errors.AsType[*quorum.UncountedError](s.Err)
			told = append(told, map[[2]bool]string{{true, false}: "aside", {false, true}: "answers", {true, true}: "quarantined", {}: "back"}[[2]bool{s.Aside, quarantined}])
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close(context.Background())
		held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
		expect := func(d time.Duration, want ...string) {
			t.Helper()
			renewFor(t, q, held, d)
			mu.Lock()
			defer mu.Unlock()
			if !slices.Equal(told, want) {
				t.Fatalf("OnNode was told %q, want %q", told, want)
			}
		}
		nodes[2].setDown(true)
		expect(5*time.Second, "aside")
		nodes[2].restart()
		expect(9*time.Second, "aside", "answers", "quarantined")
		expect(4*time.Second, "aside", "answers", "quarantined", "back")
	})
}

func TestParkWaitsForAFarNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		nodes[2].setDelay(160 * ms)
		q := quorumOf(t, nodes...)
		mustAcquireOnAllNodes(t, q, backend.Lease{Key: "other", Owner: "other", TTL: time.Minute})
		// Let the far node answer once, as a Redis node does before its first lock.
		time.Sleep(time.Second)
		wantParked(t, nodes, mustPark(t, q, leaseFor("a")))

		nodes[2].freeze()
		begun := time.Now()
		mustPark(t, q, backend.Lease{Key: "third", Owner: "b", TTL: time.Minute})
		if took := time.Since(begun); took > 700*ms {
			t.Errorf("Park waited %v for a frozen node, want four of its round trips", took)
		}
	})
}
