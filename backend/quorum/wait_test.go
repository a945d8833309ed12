package quorum_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// If nodes grant the key inside Wait, as memory nodes do, several waiters can each get one node and
// block each other. A waiter that has one node stays queued on the others, and every waiter must
// still get the lock.
func TestWaitersDoNotDeadlockOnSeparateNodes(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+effort.Rounds(*scheduleCount) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) { runContendingWaiters(t, seed) })
	}
}

func runContendingWaiters(t *testing.T, seed int64) {
	r := &seededRun{t: t, seed: seed, rng: rand.New(rand.NewPCG(uint64(seed), 3))}
	q, err := quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	begun := time.Now()
	var all sync.WaitGroup
	for id := range 8 {
		all.Go(func() {
			for n := range 3 {
				for try, ticket := 0, ""; ; try++ {
					want := leaseFor(fmt.Sprint(id, "-", n, "-", try))
					want.Ticket = ticket
					hint, err := q.Wait(t.Context(), want)
					if err != nil {
						t.Error(err)
						return
					}
					ticket, want.Ticket, want.Start = hint.Ticket, hint.Ticket, time.Now()
					if got, err := q.Acquire(t.Context(), want); err == nil {
						time.Sleep(ms)
						_ = q.Release(t.Context(), got)
						break
					}
					time.Sleep(ms + r.randDuration(4*ms))
				}
			}
		})
	}
	all.Wait()
	if took := time.Since(begun); took > time.Second {
		t.Errorf("seed %d: 24 turns of a millisecond took %v", seed, took)
	}
	if err := q.Close(context.Background()); err != nil {
		t.Error(err)
	}
}

// waitAgain calls Wait and saves the returned ticket in want, as a caller does after a refused
// attempt. It returns how long Wait took.
func waitAgain(t *testing.T, q *quorum.Backend, want *backend.Lease) time.Duration {
	t.Helper()
	begun := time.Now()
	hint, err := q.Wait(t.Context(), *want)
	if err != nil {
		t.Fatal(err)
	}
	want.Ticket = hint.Ticket
	return time.Since(begun)
}

func TestWaiterRarelyRetriesDuringLongHold(t *testing.T) {
	for name, c := range map[string]struct {
		hints       [3]time.Duration
		least, most time.Duration // bounds on the time between two attempts
	}{
		"all nodes watch":           {[3]time.Duration{}, 30 * time.Second, 61 * time.Second},
		"Wait fails on one":         {[3]time.Duration{-1}, 30 * time.Second, 61 * time.Second},
		"Wait fails on two":         {[3]time.Duration{-1, -1}, 640 * ms, 1300 * ms},
		"the key is free on one":    {[3]time.Duration{ms}, 2 * time.Second, 4200 * ms},
		"the nodes end their Waits": {[3]time.Duration{1000 * ms, 1500 * ms, 2000 * ms}, 1500 * ms, 1516 * ms},
	} {
		for _, wakesAll := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				var nodes []*queueNode
				for _, d := range c.hints {
					nodes = append(nodes, &queueNode{hintAfter: d, wakesAll: wakesAll})
				}
				q, want := newQueueQuorum(t, nodes...), leaseFor("one")
				for range 11 {
					waitAgain(t, q, &want)
				}
				for range 10 {
					if took := waitAgain(t, q, &want); took < c.least || took > c.most {
						t.Fatalf("%s, without queues %v: waited %v, want %v to %v", name, wakesAll, took, c.least, c.most)
					}
				}
			})
		}
	}
}

// Without queues, the waiter with the shortest pause wins. A waiter's backoff must reset from time
// to time, or newcomers would always beat it.
func TestWaiterBackoffResetsPeriodically(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, want := newQueueQuorum(t, &queueNode{hintAfter: ms, wakesAll: true}), leaseFor("one")
		first := waitAgain(t, q, &want)
		asFast := 0
		for range 30 {
			if waitAgain(t, q, &want) == first {
				asFast++
			}
		}
		if asFast != 5 {
			t.Errorf("%d of 30 waits ended without a pause, want 5", asFast)
		}
	})
}

// Three waiters may each be granted one node, and none can get a majority until another lets go. So
// Wait must return soon after a grant from a minority.
func TestWaitReturnsSoonAfterMinorityGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}
		for i, n := range nodes[1:] {
			if _, err := n.Acquire(t.Context(), leaseFor(fmt.Sprint("rival ", i))); err != nil {
				t.Fatal(err)
			}
		}
		q, err := quorum.New(nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		if took := waitAgain(t, q, new(leaseFor("one"))); took > 2*ms {
			t.Errorf("it waited for %v", took)
		}
	})
}
