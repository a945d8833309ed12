package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// nodeConn is one client's connection to a node. It hides the node's Quarantined method, so it does
// not implement Guard.
type nodeConn struct {
	to           *guardedNode
	acquireDelay time.Duration
	cut          atomic.Bool
	slowRenew    atomic.Bool // a Renew takes a millisecond
}

func (w *nodeConn) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	time.Sleep(w.acquireDelay)
	if w.cut.Load() {
		return backend.Lease{}, backend.ErrUnavailable
	}
	return w.to.Acquire(ctx, want)
}

func (w *nodeConn) Renew(ctx context.Context, held backend.Lease) error {
	if w.slowRenew.Load() {
		time.Sleep(ms)
	}
	if w.cut.Load() {
		return backend.ErrUnavailable
	}
	return w.to.Renew(ctx, held)
}

func (w *nodeConn) Release(ctx context.Context, held backend.Lease) error {
	return w.to.Release(ctx, held)
}

// connectQuorum returns a quorum with its own connections to the nodes.
func connectQuorum(t *testing.T, nodes []*guardedNode, guards bool) (*quorum.Backend, []*nodeConn) {
	type guardedWay struct {
		*nodeConn
		quorum.Guard
	}
	var ways []*nodeConn
	var all []backend.Backend
	for _, n := range nodes {
		w := &nodeConn{to: n}
		ways = append(ways, w)
		if guards {
			all = append(all, guardedWay{w, n})
		} else {
			all = append(all, w)
		}
	}
	return quorumOf(t, all...), ways
}

func withAndWithoutGuards(t *testing.T, test func(t *testing.T, guards bool)) {
	for _, guards := range []bool{true, false} {
		t.Run(fmt.Sprint("guards=", guards), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, guards) })
		})
	}
}

// renewAfter sleeps for d, and then renews the lease. If that succeeds, it updates held.Start.
func renewAfter(t *testing.T, d time.Duration, q *quorum.Backend, held *backend.Lease) error {
	time.Sleep(d)
	next := *held
	next.Start = time.Now()
	err := q.Renew(t.Context(), next)
	synctest.Wait()
	if err == nil {
		*held = next
	}
	return err
}

func mustRenewAfter(t *testing.T, d time.Duration, q *quorum.Backend, held *backend.Lease) {
	t.Helper()
	if err := renewAfter(t, d, q, held); err != nil {
		t.Fatal(err)
	}
}

// Node 1 grants the key to client B, and then restarts and forgets the grant. Client A restores its
// own lease on node 1, and loses its connection to node 0. Then B's delayed request reaches node 0.
// A and B must not both hold the lock.
func TestRepairOfRestartedNodeCannotCreateTwoHolders(t *testing.T) {
	for name, tc := range map[string]struct{ reader, hadNode bool }{
		"a writer":                          {},
		"a reader":                          {reader: true},
		"a writer that had the node before": {hadNode: true},
	} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutGuards(t, func(t *testing.T, guards bool) {
				nodes := newGuardedNodes(3)
				a, fromA := connectQuorum(t, nodes, guards)
				b, fromB := connectQuorum(t, nodes, guards)
				fromB[0].acquireDelay = 900 * ms
				fromA[1].cut.Store(!tc.hadNode)
				held := mustAcquireOnAllNodes(t, a, backend.Lease{Key: "k", Owner: "a", TTL: 600 * ms, Reader: tc.reader})
				fromA[1].cut.Store(true)
				mustRenewAfter(t, 300*ms, a, &held)
				mustRenewAfter(t, 300*ms, a, &held)

				rival := make(chan error, 1)
				go func() {
					// Pass a token floor, so that all nodes grant the same token. B then sends node
					// 1 no second Acquire to raise the token.
					_, err := b.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "b", TTL: 8 * time.Second, Token: backend.MaxToken / 2})
					rival <- err
				}()
				time.Sleep(50 * ms)
				nodes[1].restart()
				fromA[1].cut.Store(false)
				mustRenewAfter(t, 150*ms, a, &held)
				if !nodes[1].stateOf("k").Held {
					t.Fatal("A has not repaired node 1")
				}
				fromA[0].cut.Store(true)
				err := renewAfter(t, 300*ms, a, &held)
				if _, ok := errors.AsType[*quorum.UncountedError](err); !ok || !errors.Is(err, backend.ErrUnavailable) {
					t.Errorf("A's renewal: got %v, want ErrUnavailable because of the quarantine", err)
				}
				if err := <-rival; err != nil {
					t.Fatal("B:", err)
				}
				if left := time.Until(held.Until()); left > 0 {
					t.Errorf("B has the lock, and so has A for another %v", left)
				}
			})
		})
	}
}

// Each node in turn misses a renewal and restarts before its lease expires, while the previous node
// is still quarantined. The hold must survive.
func TestHoldOutlivesQuickRestartsOfAllNodes(t *testing.T) {
	withAndWithoutGuards(t, func(t *testing.T, guards bool) {
		nodes := newGuardedNodes(3)
		q, _ := connectQuorum(t, nodes, guards)
		held := mustAcquireOnAllNodes(t, q, backend.Lease{Key: "k", Owner: "a", TTL: 3 * time.Second})
		for _, n := range nodes {
			n.setDown(true)
			mustRenewAfter(t, time.Second, q, &held)
			n.restart()
			mustRenewAfter(t, time.Second, q, &held)
		}
		renewFor(t, q, held, 15*time.Second)
	})
}

func TestHoldOutlivesSlowRestartsThatWaitForTheQuarantine(t *testing.T) {
	withAndWithoutGuards(t, func(t *testing.T, guards bool) {
		nodes := newGuardedNodes(3)
		q, _ := connectQuorum(t, nodes, guards)
		held := mustAcquireOnAllNodes(t, q, backend.Lease{Key: "k", Owner: "a", TTL: 3 * time.Second})
		for _, n := range nodes {
			n.setDown(true)
			renewFor(t, q, held, 5*time.Second)
			n.restart()
			renewFor(t, q, held, 10*time.Second)
			if !guards {
				// Without a Guard, only an Acquire shows that the quarantine is over. Keep
				// renewing, so that the quorum sends the node an Acquire as a repair.
				renewFor(t, q, held, time.Second)
			}
		}
	})
}

// A restarted node got the lease back from an Acquire whose reply was lost, so the quorum has not
// heard of its quarantine. Renew must ask the node whether it is quarantined, and not count its
// vote.
func TestRenewalChecksQuarantineOfNodeWithNoCountedGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newGuardedNodes(3)
		q, ways := connectQuorum(t, nodes, true)
		ways[1].cut.Store(true)
		held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
		nodes[1].restart()
		if _, err := nodes[1].remoteNode.Acquire(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		ways[1].cut.Store(false)
		ways[0].cut.Store(true)
		if err := renewAfter(t, time.Second, q, &held); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
	})
}

func TestAcquireWithFloorIsNotARepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newGuardedNodes(3)
		nodes[1].restart()
		want := leaseFor("a")
		want.Token = 1
		mustAcquireOnAllNodes(t, quorumOf(t, nodes...), want)
		if nodes[1].stateOf("k").Held {
			t.Error("a quarantined node has granted a new lease")
		}
	})
}

func TestRenewalIgnoresNodeWhoseClockIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes, _ := newQuarantineQuorum(t, 3)
		held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
		nodes[1].setErrAndClock(nil, time.Hour)
		mustAcquireOnAllNodes(t, q, held) // the call is repeated
		nodes[0].unreachable.Store(true)
		err := renewAfter(t, time.Second, q, &held)
		if why, ok := errors.AsType[*quorum.UncountedError](err); !ok || why.Reason != quorum.ClockAhead {
			t.Errorf("got %v, want an error that names the clock", err)
		}
	})
}

// Several holds must all survive a rolling restart. That is harder than for one hold: a restarting
// node misses several renewals and is set aside, and such a node normally gets only a single
// request, as a health check.
func TestManyHoldsOutliveQuickRestartsOfAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newGuardedNodes(3)
		q, ways := connectQuorum(t, nodes, true)
		var holds []backend.Lease
		for _, key := range []string{"a", "b", "c", "d"} {
			holds = append(holds, mustAcquireOnAllNodes(t, q, backend.Lease{Key: key, Owner: key, TTL: 3 * time.Second}))
		}
		renewAllAfter := func(d time.Duration) {
			time.Sleep(d)
			for i := range holds {
				mustRenewAfter(t, 0, q, &holds[i])
			}
		}
		renewAllAfter(0)
		for i, n := range nodes {
			n.setDown(true)
			renewAllAfter(time.Second)
			n.restart()
			ways[i].slowRenew.Store(true)
			renewAllAfter(time.Second)
			ways[i].slowRenew.Store(false)
			renewAllAfter(time.Second)
		}
	})
}
