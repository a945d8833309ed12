package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// TestLocksSurviveAFailedMember runs its cases in turn on one cluster of three.
func TestLocksSurviveAFailedMember(t *testing.T) {
	t.Parallel()
	c := etcdtest.Start(t, etcdtest.Options{Members: 3})
	t.Run("LeaderKilled", func(t *testing.T) {
		testLocksWorkDuring(t, c, c.Leader, func(m *etcdtest.Member) func() {
			m.Kill()
			return func() { m.Restart(t) }
		})
	})
	t.Run("LeaderFrozen", func(t *testing.T) {
		effort.Long(t, "locks beside a member that is frozen")
		testLocksWorkDuring(t, c, c.Leader, func(m *etcdtest.Member) func() { return m.Freeze(t) })
	})
	t.Run("ElectionProlongsAPark", func(t *testing.T) { testElectionProlongsAPark(t, c) })
}

// TestLocksSurviveAPartitionedMember does not run in parallel with other tests, since the etcd
// members talk to each other through proxies in this process.
func TestLocksSurviveAPartitionedMember(t *testing.T) {
	effort.Long(t, "locks beside a member that is cut off")
	c := etcdtest.Start(t, etcdtest.Options{Members: 3, Separable: true})
	t.Run("Leader", func(t *testing.T) { testLocksWorkDuring(t, c, c.Leader, (*etcdtest.Member).CutOff) })
	t.Run("Follower", func(t *testing.T) { testLocksWorkDuring(t, c, c.Follower, (*etcdtest.Member).CutOff) })
	t.Run("HolderWithTheMinority", func(t *testing.T) { testHolderInAMinorityPartition(t, c) })
}

// clusterBackend returns a backend that is connected to all members. Its timeout is long enough for
// a request's first attempt to survive a stall of three seconds.
func clusterBackend(t *testing.T, c *etcdtest.Cluster) *etcd.Backend {
	return newBackend(t, c.Client(t), etcd.Options{Prefix: t.Name(), Timeout: 30 * time.Second})
}

// testLocksWorkDuring checks that during a fault of one member a holder and readers can renew,
// waiters keep their places, and sessions go on taking turns with rising tokens.
func testLocksWorkDuring(t *testing.T, c *etcdtest.Cluster, pickMember func(testing.TB) *etcdtest.Member, fault func(*etcdtest.Member) (end func())) {
	ctx, b := t.Context(), clusterBackend(t, c)
	held, reader := acquireInCluster(t, c, b, newLease("held", longTTL)), acquireInCluster(t, c, b, newReader())
	turns := []<-chan waitResult{startWaiter(ctx, t, b, newLease("held", longTTL)), startWaiter(ctx, t, b, newLease("held", longTTL))}

	var inside, token atomic.Int64
	var cycles [3]atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for i := range cycles {
		m := newSession(t, clusterBackend(t, c), &mutex.Options{TTL: longTTL, Patience: longTTL}).Mutex("busy")
		wg.Go(func() {
			for !stop.Load() {
				h, err := m.Hold(ctx)
				if err != nil {
					t.Errorf("Hold: %v", err)
					return
				}
				if last := token.Swap(int64(h.Token())); inside.Add(1) != 1 || last >= int64(h.Token()) {
					t.Errorf("got token %d after %d with %d holders, want a larger one and one holder", h.Token(), last, inside.Load())
				}
				time.Sleep(10 * time.Millisecond)
				inside.Add(-1)
				eventually(t, "Unlock is answered", func() error {
					if err := h.Unlock(ctx); !backend.IsDefinite(err) {
						return err
					}
					return nil
				})
				cycles[i].Add(1)
			}
		})
	}
	progress := func() {
		t.Helper()
		for i := range cycles {
			awaitTurns(t, fmt.Sprint("session ", i), &cycles[i], 2)
		}
	}
	progress()
	m := pickMember(t)
	defer m.Await(t)
	end := sync.OnceFunc(fault(m))
	defer end()
	progress()
	call := newRetrierForElections(t, c)
	for range 3 { // three calls reach every member
		call(func(bool) error { return b.Renew(ctx, held) })
	}
	release := func(l backend.Lease) {
		t.Helper()
		call(func(again bool) error {
			if err := b.Release(ctx, l); !errors.Is(err, backend.ErrLost) || !again && !backend.SentAgain(err) {
				return err
			}
			return nil // an earlier copy of the request has freed the key for the waiter
		})
	}
	for _, turn := range turns {
		release(held)
		held = awaitGrant(t, turn)
	}

	second := acquireInCluster(t, c, b, newReader())
	writer := startWaiter(ctx, t, b, newLease("key", longTTL))
	for _, r := range []backend.Lease{reader, second} {
		call(func(bool) error { return b.Renew(ctx, r) })
		if len(writer) > 0 {
			t.Fatalf("a writer's Wait has returned %+v beside a reader", <-writer)
		}
		release(r)
	}
	if written := awaitGrant(t, writer); second.Token != reader.Token || written.Token <= reader.Token {
		t.Errorf("got the tokens %d and %d for readers and then %d, want the same and a larger one", reader.Token, second.Token, written.Token)
	}
	end()
	progress()
	call(func(bool) error { return b.Renew(ctx, held) })
}

// newRetrierForElections returns a function that runs a call and fails the test if the call fails.
// The function retries a failed call only if an election has taken place meanwhile, as happens when
// the leader stalls.
func newRetrierForElections(t *testing.T, c *etcdtest.Cluster) func(call func(again bool) error) {
	term := c.Term(t)
	return func(call func(again bool) error) {
		t.Helper()
		err := call(false)
		for errors.Is(err, backend.ErrUnavailable) {
			before := term
			if term = c.Term(t); term == before {
				break
			}
			err = call(true)
		}
		must(t, err)
	}
}

func acquireInCluster(t *testing.T, c *etcdtest.Cluster, b backend.Backend, want backend.Lease) (held backend.Lease) {
	t.Helper()
	newRetrierForElections(t, c)(func(bool) (err error) { held, err = b.Acquire(t.Context(), want); return err })
	return held
}

// The holder can reach only the leader, which is then cut off from its peers. The holder must learn
// of its loss before another client gets the lock.
func testHolderInAMinorityPartition(t *testing.T, c *etcdtest.Cluster) {
	ctx, leader := t.Context(), c.Leader(t)
	alone := newBackend(t, etcdtest.Connect(t, clientv3.Config{Endpoints: []string{leader.Addr}}), etcd.Options{Prefix: t.Name()})
	m := newSession(t, alone, &mutex.Options{TTL: 3 * time.Second}).Mutex("key")
	var first *mutex.Hold
	eventually(t, "a short term is granted", func() (err error) { first, err = m.Hold(ctx); return err })
	defer leader.Await(t)
	defer leader.CutOff()()
	patient, cancel := context.WithTimeout(ctx, longTTL)
	defer cancel()
	second, err := newSession(t, clusterBackend(t, c), &mutex.Options{TTL: longTTL}).Mutex("key").Hold(patient)
	must(t, err)
	wantError(t, "the first hold", first.Err(), mutex.ErrLost)
	if second.Token() <= first.Token() {
		t.Errorf("got token %d, want more than %d", second.Token(), first.Token())
	}
	wantError(t, "Check with the minority", alone.Check(ctx), backend.ErrUnavailable)
}

// An etcd leader election restarts the countdown of a parked lock (one kept without renewals).
// doc/stores/etcd.md warns of this.
func testElectionProlongsAPark(t *testing.T, c *etcdtest.Cluster) {
	effort.Long(t, "that an election prolongs a park")
	ctx, b := t.Context(), clusterBackend(t, c)
	held, call := acquireInCluster(t, c, b, newLease("parked", longTTL)), newRetrierForElections(t, c)
	call(func(bool) error { return b.Park(ctx, held, time.Hour, backend.Holder{}) })
	time.Sleep(2 * time.Second)
	leader := c.Leader(t)
	killed := time.Now()
	leader.Kill()
	var seen backend.Inspection
	call(func(bool) (err error) { seen, err = b.Inspect(ctx, "parked"); return err })
	if want := time.Hour - time.Since(killed); !seen.Parked || seen.Left < want {
		t.Errorf("got %+v, want it parked for at least %v", seen, want)
	}
}
