package telemetry_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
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
			"renew attempt < acquire attempt: 0s, lost, token 1, node c",
			"renew attempt < acquire attempt: 0s, ok, token 1, node a",
			"renew attempt < acquire attempt: 0s, ok, token 1, node b",
			"renew attempt < acquire attempt: 0s, lost, token 1, node c",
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
			`node.duration{node=c,operation=renew,outcome=lost} 2: 0s`,
			`node.duration{node=c,operation=acquire,outcome=ok} 1: 0s`,
			`node.duration{node=c,operation=release,outcome=ok} 1: 0s`)...)
		r.wantNoOwnerExported()
		q.Close(t.Context())
	})
}

// startOnQuorum starts the rig's session on a quorum of the measured nodes a, b and c.
// r.server is node c.
func (r *testRig) startOnQuorum(o *mutex.Options, asNode func(*fakeServer) backend.Backend) (q *quorum.Backend, servers []*fakeServer) {
	r.t.Helper()
	var nodes []backend.Backend
	for _, name := range []string{"a", "b", "c"} {
		r.server = newFakeServer(name)
		servers, nodes = append(servers, r.server), append(nodes, r.tel.Middleware(asNode(r.server)))
	}
	q, err := quorum.New(nodes, nil)
	if err != nil {
		r.t.Fatal(err)
	}
	r.startSession(r.tel.Middleware(q), o)
	r.t.Cleanup(func() {
		r.session.Close(context.Background())
		q.Close(context.Background())
	})
	return q, servers
}

func withPark(s *fakeServer) backend.Backend {
	return parkingServer{s, backendtest.Parking{Double: s.Double}}
}

func withoutPark(s *fakeServer) backend.Backend { return s }

// wantSpansOfLoss compares the names and nodes of the spans with the outcome lost, without
// duplicates. A failed span begins with "!".
func (r *testRig) wantSpansOfLoss(want ...string) {
	r.t.Helper()
	synctest.Wait()
	var got []string
	for _, s := range r.spans.Ended() {
		attrs := attribute.NewSet(s.Attributes()...)
		outcome, _ := attrs.Value("distmutex.outcome")
		node, _ := attrs.Value("distmutex.node")
		line := strings.TrimSpace(s.Name() + " " + node.AsString())
		if s.Status().Code == codes.Error {
			line = "!" + line
		}
		if outcome.AsString() == "lost" {
			got = append(got, line)
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if got = slices.Compact(got); !slices.Equal(got, want) {
		r.t.Errorf("spans with the outcome lost: got %q, want %q", got, want)
	}
}

// A holder also renews, parks and releases on the node that a competitor has won.
func TestNodeThatACompetitorHasWonFailsNoSpan(t *testing.T) {
	for name, c := range map[string]struct {
		asNode           func(*fakeServer) backend.Backend
		minHold, holdFor time.Duration
		want             []string
	}{
		"release":                    {asNode: withPark, holdFor: ms, want: []string{"release attempt c"}},
		"renewal":                    {asNode: withPark, holdFor: ttl, want: []string{"renew attempt c", "release attempt c"}},
		"park":                       {asNode: withPark, holdFor: ms, minHold: time.Minute, want: []string{"park attempt c"}},
		"renewal in place of a park": {asNode: withoutPark, holdFor: ms, minHold: time.Minute, want: []string{"renew attempt c"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil)
				r.startOnQuorum(&mutex.Options{TTL: ttl, MinHold: c.minHold}, c.asNode)
				r.holdElsewhere(time.Hour) // on node c
				r.mustLock()
				time.Sleep(c.holdFor)
				if err := r.m.Unlock(t.Context()); err != nil {
					t.Error(err)
				}
				r.wantSpansOfLoss(c.want...)
			})
		})
	}
}

// A release that was put off is no failure either, if a competitor has the node by then.
func TestResentReleaseFailsNoSpanOnANodeThatACompetitorHasWon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.startOnQuorum(nil, withPark)
		r.holdElsewhere(time.Hour) // on node c
		r.server.OnRelease(func(context.Context, backend.Lease) error { return errConnReset })
		r.mustLock()
		time.Sleep(ms)
		if err := r.m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		r.server.OnRelease(nil)
		time.Sleep(ttl)
		r.wantSpansOfLoss("release attempt c")
	})
}

// The release has to fail too, although the renewal has already found the loss.
func TestNodeThatHasLostItsGrantFailsEachSpan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.startOnQuorum(&mutex.Options{TTL: ttl}, withPark)
		r.mustLock()
		synctest.Wait()
		r.server.stealKey(t) // on node c
		time.Sleep(ttl)
		if err := r.m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		r.wantSpansOfLoss("!renew attempt c", "!release attempt c")
	})
}

// The quorum knows nothing of a lease from elsewhere, so any node may have lost it.
func TestNodesFailTheirSpansForALeaseThatTheQuorumHasNotGranted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		q, _ := r.startOnQuorum(nil, withPark)
		lease := backend.Lease{Key: "k", Owner: "owner", TTL: ttl, Token: 1, Start: time.Now().Add(-ttl)}
		if err := q.Release(t.Context(), lease); !errors.Is(err, backend.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		r.wantSpansOfLoss("!release attempt a", "!release attempt b", "!release attempt c")
	})
}

func TestBackgroundReleaseThatFindsItsLeaseGoneFailsItsSpans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		_, servers := r.startOnQuorum(&mutex.Options{TTL: ttl, AsyncUnlock: true, Report: func(string, error) {}}, withPark)
		r.mustLock()
		synctest.Wait()
		for _, s := range servers {
			s.stealKey(t)
		}
		if err := r.m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		r.wantSpansOfLoss("!release attempt", "!release attempt a", "!release attempt b", "!release attempt c")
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
