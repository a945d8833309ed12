package contest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// delayedBackend returns a memory backend that delays each request and each reply by oneWay, and
// counts its calls.
func delayedBackend(oneWay time.Duration, calls *atomic.Int64) *backendtest.Double {
	return backendtest.Through(memory.New(nil), func(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
		calls.Add(1)
		if !sleep(ctx, oneWay) {
			return backend.Lease{}, ctx.Err()
		}
		got, err := next(ctx, c.Lease)
		if !sleep(ctx, oneWay) {
			return backend.Lease{}, ctx.Err()
		}
		return got, err
	})
}

// delayedWaitingBackend is like delayedBackend, but supports Wait: the server keeps a queue, and
// notifies the first waiter.
func delayedWaitingBackend(oneWay time.Duration, calls *atomic.Int64) backend.Backend {
	return backendtest.Waiting{Double: delayedBackend(oneWay, calls)}
}

// quorumWithRoundTrips creates a quorum of nodes with these round-trip times, in a synctest bubble.
func quorumWithRoundTrips(t *testing.T, calls *atomic.Int64, trips ...time.Duration) *quorum.Backend {
	var nodes []backend.Backend
	for _, d := range trips {
		nodes = append(nodes, delayedBackend(d/2, calls))
	}
	return quorumOf(t, nodes)
}

// quorumOf returns a quorum that is closed when the test ends.
func quorumOf(t *testing.T, nodes []backend.Backend) *quorum.Backend {
	q, err := quorum.New(nodes, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := q.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return q
}

func repeatDuration(n int, d time.Duration) []time.Duration {
	return slices.Repeat([]time.Duration{d}, n)
}

// On a quorum, Lock and Unlock each take one round trip to the farthest node of the nearest
// majority, however far the other nodes are.
func TestQuorumCostsTwoTripsToItsMajority(t *testing.T) {
	const ms = time.Millisecond
	cases := map[string][]time.Duration{
		"region-wide, 5 nodes": {1 * ms, 1 * ms, 2 * ms, 3 * ms, 3 * ms},
		"world-wide, 5 nodes":  {2 * ms, 70 * ms, 90 * ms, 150 * ms, 220 * ms},
	}
	for _, d := range []time.Duration{1 * ms, 50 * ms} {
		for _, n := range []int{3, 5, 7, 9} {
			cases[fmt.Sprintf("%d nodes at %v", n, d)] = repeatDuration(n, d)
		}
	}
	for name, trips := range cases {
		t.Run(strings.ReplaceAll(name, " ", "_"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int64
				m, err := mutex.New(quorumWithRoundTrips(t, &calls, trips...), "k", nil)
				if err != nil {
					t.Fatal(err)
				}
				cycle := func() {
					if err := m.Lock(t.Context()); err != nil {
						t.Fatal(err)
					}
					if err := m.Unlock(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				cycle() // lets the quorum learn which nodes are near
				time.Sleep(time.Second)
				calls.Store(0)
				const cycles = 50
				began := time.Now()
				for range cycles {
					cycle()
				}
				took := time.Since(began) / cycles
				t.Logf("%s: %v a cycle, %.1f calls of nodes", name, took, float64(calls.Load())/cycles)
				if want := 2 * slices.Sorted(slices.Values(trips))[len(trips)/2]; took != want {
					t.Errorf("a cycle takes %v, want %v", took, want)
				}
			})
		})
	}
}

// Many processes wait in the queue of one server, and each gets the lock once. A hand-over takes at
// most one round trip: half for the release, and half for the notification of the next waiter.
func TestHandOverInAQueueCostsOneTrip(t *testing.T) {
	const waiters = 1000
	for _, d := range []time.Duration{time.Millisecond, 50 * time.Millisecond} {
		t.Run(d.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int64
				server := delayedWaitingBackend(d/2, &calls)
				took := timeContenders(t, waiters, func() backend.Backend { return server })
				each := took / waiters
				t.Logf("%d waiters, round trip %v: %v each, %.2f calls", waiters, d, each, float64(calls.Load())/waiters)
				if each > d+d/10 {
					t.Errorf("a hand-over takes %v, more than a round trip of %v", each, d)
				}
			})
		})
	}
}

// Every process that contends for a lock on a quorum must get it. The cost is only logged.
func TestContendedQuorumServesEveryWaiter(t *testing.T) {
	for _, d := range []time.Duration{time.Millisecond, 50 * time.Millisecond} {
		for _, n := range []int{3, 5, 9} {
			t.Run(fmt.Sprintf("%d_nodes_at_%v", n, d), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					const waiters = 16
					var calls atomic.Int64
					var nodes []backend.Backend
					for range n {
						nodes = append(nodes, delayedWaitingBackend(d/2, &calls))
					}
					took := timeContenders(t, waiters, func() backend.Backend { return quorumOf(t, nodes) })
					t.Logf("%d waiters, %d nodes, round trip %v: %v each, %.0f calls of nodes",
						waiters, n, d, took/waiters, float64(calls.Load())/waiters)
				})
			})
		}
	}
}

// timeContenders has n processes lock and unlock one key once, and returns how long all
// of that took.
func timeContenders(t *testing.T, n int, open func() backend.Backend) time.Duration {
	var inside, served atomic.Int64
	var wg sync.WaitGroup
	began := time.Now()
	for range n {
		m, err := mutex.New(open(), "k", nil)
		if err != nil {
			t.Fatal(err)
		}
		wg.Go(func() {
			if err := m.Lock(t.Context()); err != nil {
				t.Error(err)
				return
			}
			if inside.Add(1) != 1 {
				t.Error("two hold the lock")
			}
			inside.Add(-1)
			served.Add(1)
			if err := m.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	took := time.Since(began)
	if served.Load() != int64(n) {
		t.Errorf("%d of %d had the lock", served.Load(), n)
	}
	return took
}
