package telemetry_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/mutex"
)

// Each node of a quorum must get spans and metrics under its own name, within the quorum's span.
// That includes the requests by which the quorum later locks a node that missed the grant.
func TestEachNodeOfAQuorumIsMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		var nodes []backend.Backend
		for _, name := range []string{"a", "b", "c"} {
			s := newFakeServer(name)
			if name == "c" {
				s.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
					if quorum.IsRepair(ctx) {
						return s.Inner.Acquire(ctx, want)
					}
					return backend.Lease{}, errConnReset
				})
				r.server = s
			}
			nodes = append(nodes, r.tel.Middleware(s))
		}
		q, err := quorum.New(nodes, &quorum.Options{OnNode: r.tel.OnNode})
		if err != nil {
			t.Fatal(err)
		}
		r.startSession(r.tel.Middleware(q), nil)
		r.mustLock()
		time.Sleep(time.Second)
		if err := r.m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		r.wantSpans(
			"acquire attempt < acquire attempt: 0s, ok, token 1, node a",
			"acquire attempt < acquire attempt: 0s, ok, token 1, node b",
			"acquire attempt < acquire attempt: 0s, !unknown, node c",
			"acquire attempt < acquire lock: 0s, ok, token 1",
			"acquire lock: 0s, ok, token 1, attempts 1",
			// The quorum uses this renewal as a ping, and finds that node c is up again.
			"renew attempt < acquire attempt: 0s, !lost, token 1, node c",
			"renew attempt < acquire attempt: 0s, ok, token 1, node a",
			"renew attempt < acquire attempt: 0s, ok, token 1, node b",
			"renew attempt < acquire attempt: 0s, !lost, token 1, node c",
			"acquire attempt < acquire attempt: 0s, ok, token 1, node c",
			"release attempt < release lock: 0s, ok, token 1, node a",
			"release attempt < release lock: 0s, ok, token 1, node b",
			"release attempt < release lock: 0s, ok, token 1, node c",
			"hold lock < acquire lock: 1s, ok, token 1, reason unlocked",
			"release lock ~ acquire lock: 0s, ok, token 1")
		r.wantMetrics(withAcquireMetrics(`held{} 0`, `hold.duration{reason=unlocked} 1: 1s`, `release.duration{outcome=ok} 1: 0s`,
			`node.duration{node=a,operation=acquire,outcome=ok} 1: 0s`,
			`node.duration{node=a,operation=release,outcome=ok} 1: 0s`,
			`node.duration{node=b,operation=acquire,outcome=ok} 1: 0s`,
			`node.duration{node=b,operation=release,outcome=ok} 1: 0s`,
			`node.duration{node=c,operation=acquire,outcome=unknown,error.type=unknown} 1: 0s`,
			`node.duration{node=a,operation=renew,outcome=ok} 1: 0s`,
			`node.duration{node=b,operation=renew,outcome=ok} 1: 0s`,
			`node.duration{node=c,operation=renew,outcome=lost,error.type=lost} 2: 0s`,
			`node.duration{node=c,operation=acquire,outcome=ok} 1: 0s`,
			`node.duration{node=c,operation=release,outcome=ok} 1: 0s`)...)
		r.wantNoOwnerExported()
		q.Close(t.Context())
	})
}

// A node that fails is set aside, and is used again once it answers.
func TestAsideMetricFollowsAFailingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		var nodes []backend.Backend
		for _, name := range []string{"a", "b", "c"} {
			r.server = newFakeServer(name)
			nodes = append(nodes, r.server)
		}
		r.server.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errConnReset })
		r.server.OnRelease(func(context.Context, backend.Lease) error { return errConnReset })
		q, err := quorum.New(nodes, &quorum.Options{OnNode: r.tel.OnNode})
		if err != nil {
			t.Fatal(err)
		}
		m, err := mutex.New(q, "k", nil)
		if err != nil {
			t.Fatal(err)
		}
		// cycle locks and unlocks, which sends each node two requests. It unlocks at once, since
		// during a longer hold the quorum would send extra requests to repair the failing node.
		cycle := func() {
			t.Helper()
			if err := m.Lock(t.Context()); err != nil {
				t.Error(err)
			}
			synctest.Wait()
			if err := m.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
			synctest.Wait()
		}
		cycle()
		r.wantMetrics() // two failures are too few to set the node aside
		cycle()
		r.wantMetrics(`node.aside{node=c} 1`)
		r.server.OnAcquire(nil)
		r.server.OnRelease(nil)
		time.Sleep(time.Second) // wait until the node may be asked again
		cycle()
		r.wantMetrics(`node.aside{node=c} 0`)
		q.Close(t.Context())
	})
}

// Two quorums report state changes of the same node, in any order. The metric must show how many of
// them currently leave the node out.
func TestAsideMetricSumsTheReportsOfTwoQuorums(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		for _, aside := range []bool{true, false, true, true, false} {
			r.tel.OnNode(backend.NodeState{Name: "a", Aside: aside, Err: errors.New("why")})
		}
		r.wantMetrics(`node.aside{node=a} 1`)
	})
}

// A single server that has a name is measured like a node of a quorum.
func TestSingleServerWithANameIsMeasuredAsANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.server.name = "a"
		r.startSession(r.tel.Middleware(r.server), nil)
		r.holdElsewhere(time.Second)
		r.mustLock()
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, held, node a, holder.token 1",
			"wait < acquire lock: 1s, ok, token 2, node a",
			"acquire lock: 1s, ok, token 2, attempts 2, node a, holder.token 1")
		r.wantMetrics(`acquire.duration{outcome=ok} 1: 1s`, `acquire.attempts{outcome=ok} 1: 2`, `waiting{} 0`, `held{} 1`,
			`node.duration{node=a,operation=acquire,outcome=held} 1: 0s`)
	})
}
