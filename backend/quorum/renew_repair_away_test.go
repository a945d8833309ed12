package quorum_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// nodeFault says how a faultyNode fails.
type nodeFault int32

const (
	noFault nodeFault = iota
	refusesConnections
	dropsRequests // requests are lost, so only their time-out ends them
	outOfSpace    // Renew works, but Acquire fails
)

// faultyNode is a memory backend that the test can make fail. Each request takes a millisecond, and
// is counted.
type faultyNode struct {
	store    *memory.Backend
	fault    atomic.Int32
	requests atomic.Int64

	mu             sync.Mutex
	inFlight, peak int
}

func (n *faultyNode) setFault(a nodeFault) { n.fault.Store(int32(a)) }

func (n *faultyNode) addInFlight(d int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.inFlight += d
	n.peak = max(n.peak, n.inFlight)
}

// takePeakInFlight returns the most requests that were in flight since the last call.
func (n *faultyNode) takePeakInFlight() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	peak := n.peak
	n.peak = 0
	return peak
}

func (n *faultyNode) around(ctx context.Context, c backend.Call) (backend.Reply, error) {
	n.requests.Add(1)
	n.addInFlight(1)
	defer n.addInFlight(-1)
	time.Sleep(ms)
	switch a := nodeFault(n.fault.Load()); {
	case a == dropsRequests:
		<-ctx.Done()
		return backend.Reply{}, ctx.Err()
	case a == refusesConnections, a == outOfSpace && c.Op == backend.OpAcquire:
		return backend.Reply{}, backend.ErrUnavailable
	}
	return c.Next(ctx)
}

func (n *faultyNode) backend() backend.Backend {
	return backend.NewLayer(backend.Hooks{Around: n.around})(n.store)
}

func (n *faultyNode) stateOf(t *testing.T, key string) backend.Inspection {
	seen, err := n.store.Inspect(t.Context(), key)
	wantErrorIs(t, err, nil)
	return seen
}

func newFaultyQuorum(t *testing.T) (*quorum.Backend, [3]*faultyNode) {
	var nodes [3]*faultyNode
	var members []backend.Backend
	for i := range nodes {
		nodes[i] = &faultyNode{store: memory.New(nil)}
		members = append(members, nodes[i].backend())
	}
	q, err := quorum.New(members, nil)
	wantErrorIs(t, err, nil)
	t.Cleanup(func() { _ = q.Close(context.Background()) })
	return q, nodes
}

// acquireMany takes the keys "0", "1" and so on, one after another.
func acquireMany(t *testing.T, q *quorum.Backend, n int) (all []backend.Lease) {
	for i := range n {
		want := leaseFor(fmt.Sprint("owner ", i))
		want.Key = fmt.Sprint(i)
		held, err := q.Acquire(t.Context(), want)
		wantErrorIs(t, err, nil)
		all = append(all, held)
	}
	return all
}

func TestHoldsSurviveSuccessiveNodeFailures(t *testing.T) {
	for name, c := range map[string]struct {
		absence nodeFault
		// gap is the time between one node's return and the next node's failure.
		gap time.Duration
	}{
		"connections are refused": {refusesConnections, 300 * ms},
		"requests are lost":       {dropsRequests, 1200 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, nodes := newFaultyQuorum(t)
				s, err := mutex.NewSession(q, nil)
				wantErrorIs(t, err, nil)
				defer s.Close(t.Context())

				nodes[2].setFault(c.absence)
				var holds []*mutex.Hold
				for i := range 30 {
					h, err := s.Mutex(fmt.Sprint(i)).Hold(t.Context())
					wantErrorIs(t, err, nil)
					holds = append(holds, h)
					time.Sleep(15 * ms)
				}
				nodes[2].setFault(noFault)
				time.Sleep(c.gap)
				nodes[0].setFault(refusesConnections)
				time.Sleep(30 * time.Second)
				for _, h := range holds {
					wantErrorIs(t, h.Unlock(t.Context()), nil)
				}
			})
		})
	}
}

func TestNodeThatMissedRenewalsIsRepairedOnlyIfItsTermRunsOut(t *testing.T) {
	for missed, wantEarly := range map[int]int64{1: 0, 2: 1, 4: 1} {
		synctest.Test(t, func(t *testing.T) {
			q, nodes := newFaultyQuorum(t)
			held := mustAcquire(t, q, "a")
			for range missed {
				time.Sleep(held.TTL / 3)
				nodes[2].setFault(refusesConnections)
				held.Start = time.Now()
				wantErrorIs(t, q.Renew(t.Context(), held), nil)
			}
			time.Sleep(time.Second)
			before := nodes[0].requests.Load()
			nodes[2].setFault(noFault)
			time.Sleep(1150 * ms) // wait for a ping to show that the node is back

			if left := nodes[2].stateOf(t, "k").Left; left < held.TTL/3 {
				t.Errorf("%d missed renewals: the node has the lease for %v, which is not until the next one", missed, left)
			}
			if got := nodes[0].requests.Load() - before; got > wantEarly {
				t.Errorf("%d missed renewals: got %d early ones, want at most %d", missed, got, wantEarly)
			}
		})
	}
}

// The holder has the lease on two nodes. One of them loses it, and a rival briefly takes the lock.
// A repair must not give the holder a majority again: the holder's next Renew must return ErrLost.
func TestRepairDoesNotHideALoss(t *testing.T) {
	for _, why := range []string{"the third node was away", "a loser had the third node"} {
		t.Run(why, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, nodes := newFaultyQuorum(t)
				if why == "the third node was away" {
					nodes[2].setFault(refusesConnections)
				} else {
					_, err := nodes[2].store.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "loser", TTL: 10 * ms})
					wantErrorIs(t, err, nil)
				}
				held := mustAcquire(t, q, "a")
				time.Sleep(20 * ms)
				wantErrorIs(t, nodes[0].store.Release(t.Context(), held), nil)
				nodes[2].setFault(noFault)
				wantErrorIs(t, q.Release(t.Context(), mustAcquire(t, q, "rival")), nil)

				time.Sleep(2 * time.Second)
				held.Start = time.Now()
				wantErrorIs(t, q.Renew(t.Context(), held), backend.ErrLost)
			})
		})
	}
}

func TestEarlyRenewalDoesNotProlongTheTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newFaultyQuorum(t)
		nodes[2].setFault(refusesConnections)
		held := mustAcquire(t, q, "a")
		time.Sleep(3 * time.Second)
		nodes[2].setFault(noFault)
		time.Sleep(time.Second)
		want := held.TTL - time.Since(held.Start)
		for i, n := range nodes {
			if got := n.stateOf(t, "k").Left; got < want || got > want+3*ms {
				t.Errorf("node %d has the lease for %v, want %v", i, got, want)
			}
		}
	})
}

// The background renewal that repairs a node must not ask for an earlier expiry than the caller's
// own renewal, since some nodes would shorten the lease. Here node 2 misses the caller's renewal,
// and recovers while that renewal is still in flight to the slow node 0.
func TestEarlyRenewalDoesNotCutTheCallersRenewalShort(t *testing.T) {
	// Vary the timing relative to the pings.
	for phase := time.Duration(0); phase < 125*ms; phase += 25 * ms {
		synctest.Test(t, func(t *testing.T) {
			var ends []time.Time // the expiry that each renewal asked node 0 for
			slow := newLink(t, memory.New(nil), func(op string, l backend.Lease) messageFate {
				if op != "renew" {
					return messageFate{}
				}
				ends = append(ends, l.Start.Add(l.TTL))
				return messageFate{requestDelay: 100 * ms}
			})
			last := &faultyNode{store: memory.New(nil)}
			q, err := quorum.New([]backend.Backend{slow, memory.New(nil), last.backend()}, nil)
			wantErrorIs(t, err, nil)
			last.setFault(refusesConnections)
			held := mustAcquire(t, q, "a")
			time.Sleep(time.Second + phase)
			time.AfterFunc(5*ms, func() { last.setFault(noFault) })
			held.Start = time.Now()
			wantErrorIs(t, q.Renew(t.Context(), held), nil)
			time.Sleep(time.Second)
			wantErrorIs(t, q.Close(t.Context()), nil)

			if len(ends) != 2 || ends[1].Before(ends[0]) {
				t.Errorf("the terms end at %v, want the caller's and one that is no shorter", ends)
			}
		})
	}
}

func TestRepairsWaitForNodeAndLimitConcurrency(t *testing.T) {
	const leases = 500
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newFaultyQuorum(t)
		nodes[2].setFault(refusesConnections)
		all := acquireMany(t, q, leases)
		pings := nodes[2].requests.Load()
		time.Sleep(2 * time.Second)
		pings = nodes[2].requests.Load() - pings
		if early := nodes[0].requests.Load() - leases; early != 0 || pings > 8 {
			t.Errorf("got %d early renewals and %d pings while the node was away, want none and at most 8", early, pings)
		}

		nodes[0].takePeakInFlight()
		nodes[2].setFault(noFault)
		time.Sleep(time.Second)
		if early, peak := nodes[0].requests.Load()-leases, nodes[0].takePeakInFlight(); early != leases || peak > 32 {
			t.Errorf("got %d early renewals, %d at a time; want %d, and at most 32", early, peak, leases)
		}
		for _, held := range all {
			if !nodes[2].stateOf(t, held.Key).Held {
				t.Fatalf("the node lacks the key %s", held.Key)
			}
		}
	})
}

func TestRepairOfFailingNodeStopsAfterThreeTries(t *testing.T) {
	const renewals = 10
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newFaultyQuorum(t)
		nodes[2].setFault(outOfSpace)
		held := mustAcquire(t, q, "a")
		for range renewals {
			time.Sleep(held.TTL / 3)
			held.Start = time.Now()
			wantErrorIs(t, q.Renew(t.Context(), held), nil)
		}
		if early := nodes[0].requests.Load() - 1 - renewals; early != 3 {
			t.Errorf("got %d early renewals, want 3", early)
		}
	})
}

func TestPendingRepairsAreDroppedWhenLeasesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newFaultyQuorum(t)
		nodes[2].setFault(refusesConnections)
		all := acquireMany(t, q, 10)
		time.Sleep(time.Second)
		for _, held := range all[:5] { // the others expire
			wantErrorIs(t, q.Release(t.Context(), held), nil)
		}
		time.Sleep(10 * time.Second)
		before := nodes[0].requests.Load()
		nodes[2].setFault(noFault)
		time.Sleep(25 * time.Hour) // an owner with an unanswered request is remembered for a day
		if sent, kept := nodes[0].requests.Load()-before, q.Remembered(); sent != 0 || kept != 0 {
			t.Errorf("got %d requests and %d things remembered, want none", sent, kept)
		}
	})
}

// Each request to a node that is down costs a dial and a line in the go-redis log, so the quorum
// must send at most one a second.
func TestNodeThatStaysDownIsAskedOnceASecond(t *testing.T) {
	for _, busy := range []bool{false, true} {
		t.Run(fmt.Sprint("busy ", busy), func(t *testing.T) {
			if busy {
				effort.Full(t, "thousands of cycles beside a dead node")
			}
			synctest.Test(t, func(t *testing.T) {
				q, nodes := newFaultyQuorum(t)
				s, err := mutex.NewSession(q, nil)
				wantErrorIs(t, err, nil)
				defer s.Close(t.Context())
				spend := func(d time.Duration) {
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * ms) {
						if busy {
							wantErrorIs(t, s.Mutex("other").Do(t.Context(), func(context.Context) error { return nil }), nil)
						}
					}
				}
				wantErrorIs(t, s.Mutex("k").Lock(t.Context()), nil)
				time.Sleep(10 * ms)

				nodes[2].setFault(refusesConnections)
				spend(20 * time.Second)
				before := nodes[2].requests.Load()
				spend(30 * time.Second)
				if got := nodes[2].requests.Load() - before; got > 31 {
					t.Errorf("got %d requests in 30 s, want one a second", got)
				}
			})
		})
	}
}

func TestRepairComesSoonerAfterAShortAbsence(t *testing.T) {
	effort.Full(t, "a repair in each phase of the back-off")
	for away, within := range map[time.Duration]time.Duration{
		400 * ms:        150 * ms,
		2 * time.Second: 650 * ms,
		time.Minute:     1150 * ms,
	} {
		for phase := time.Duration(0); phase < away/4 && phase < 4*time.Second; phase += 70 * ms {
			synctest.Test(t, func(t *testing.T) {
				q, nodes := newFaultyQuorum(t)
				s, err := mutex.NewSession(q, nil)
				wantErrorIs(t, err, nil)
				defer s.Close(t.Context())
				nodes[2].setFault(refusesConnections)
				wantErrorIs(t, s.Mutex("k").Lock(t.Context()), nil)
				time.Sleep(away - phase)
				nodes[2].setFault(noFault)
				time.Sleep(within)
				if !nodes[2].stateOf(t, "k").Held {
					t.Errorf("after an absence of %v, the node still lacks the key %v later", away-phase, within)
				}
			})
		}
	}
}
