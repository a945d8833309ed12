package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// A slow node falls behind when the key changes hands quickly. The quorum must drop its queued
// requests for leases that are already released, so that more cycles mean neither more goroutines
// nor a slower Close.
func TestSlowMinorityCostsNothing(t *testing.T) {
	effort.Full(t, "thousands of cycles beside a slow node")
	minorities := [][]int{{0, 1}, {1, 3}, {2, 4}, {0}, {1}, {2}, {3}, {4}}
	for _, slow := range minorities[:effort.Rounds(len(minorities))] {
		t.Run(fmt.Sprint(slow), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(0, 0, 0, 0, 0)
				var asked atomic.Int64
				q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
					if slices.Contains(slow, node) {
						asked.Add(1)
						return messageFate{requestDelay: 30 * ms, replyDelay: 30 * ms}
					}
					return messageFate{requestDelay: ms / 2, replyDelay: ms / 2}
				})
				before := runtime.NumGoroutine()
				const cycles = 3000
				begun := time.Now()
				for i := range cycles {
					got := mustAcquire(t, q, fmt.Sprint(i))
					if err := q.Release(t.Context(), got); err != nil {
						t.Fatal(err)
					}
				}
				// Allow for the first cycles, which wait for a moment.
				if took := time.Since(begun) - 2*cycles*ms; took > 4*ms {
					t.Errorf("%d cycles took %v longer than with healthy nodes", cycles, took)
				}
				if n := runtime.NumGoroutine() - before; n > 400 {
					t.Errorf("%d goroutines pile up", n)
				}
				if n := asked.Load(); n > 2*cycles/10 {
					t.Errorf("%d messages to slow nodes in %d cycles", n, cycles)
				}
				begun = time.Now()
				if err := q.Close(t.Context()); err != nil {
					t.Error(err)
				}
				if took := time.Since(begun); took > 3*time.Second {
					t.Errorf("Close took %v", took)
				}
				if n := c.lockedNodeCount(); n != 0 {
					t.Errorf("%d nodes hold a key, want none: %v", n, c.owners())
				}
			})
		})
	}
}

// A holder does not wait for the attempts of others, however many there are.
func TestHolderDoesNotWaitForOthersAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newCluster(0, 0, 0).newClient(t, nil, func(int, string, backend.Lease) messageFate {
			return messageFate{requestDelay: 30 * ms, replyDelay: 30 * ms}
		})
		held := mustAcquire(t, q, "holder")
		var others sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for i := range 200 {
			others.Go(func() { _, _ = q.Acquire(ctx, leaseFor(fmt.Sprint(i))) })
		}
		synctest.Wait()
		held.Start = time.Now()
		if err := q.Renew(t.Context(), held); err != nil || time.Since(held.Start) > 60*ms {
			t.Errorf("renew: got %v after %v", err, time.Since(held.Start))
		}
		held.Token += 16
		begun := time.Now()
		held, err := q.Acquire(t.Context(), held)
		if err != nil || time.Since(begun) > 60*ms {
			t.Errorf("raise: got %v after %v", err, time.Since(begun))
		}
		cancel()
		others.Wait()
		if err := q.Release(t.Context(), held); err != nil {
			t.Error(err)
		}
	})
}

// All nodes see the attempts and releases of one process in the same order. Otherwise contenders
// would split the vote, and the slow node would decide each time.
func TestSlowNodeDoesNotDecideWhoIsNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newCluster(0, 0, 0, 0, 0).newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
			if node == 0 {
				return messageFate{requestDelay: 30 * ms, replyDelay: 30 * ms}
			}
			return messageFate{requestDelay: ms/4 + rand.N(ms/2), replyDelay: ms / 2}
		})
		var holds atomic.Int64
		var all sync.WaitGroup
		begun := time.Now()
		for id := range 3 {
			all.Go(func() {
				for i := 0; time.Since(begun) < 5*time.Second; i++ {
					if got, err := q.Acquire(t.Context(), leaseFor(fmt.Sprint(id, "/", i))); err == nil {
						holds.Add(1)
						time.Sleep(5 * ms)
						_ = q.Release(t.Context(), got)
					}
					time.Sleep(ms + rand.N(ms))
				}
			})
		}
		all.Wait()
		if n := holds.Load(); n < 400 { // each hold takes about 8 ms
			t.Errorf("the lock was had %d times in 5 s", n)
		}
	})
}

// A node that was never asked for a lease may get it through a repair. It then gets the release
// too.
func TestRepairOfUnaskedNodeIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		var sick atomic.Bool
		sick.Store(true)
		q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
			return messageFate{requestDelay: ms, requestLost: node == 0 && sick.Load()}
		})
		var got backend.Lease
		for i := range 100 {
			if i > 0 {
				_ = q.Release(t.Context(), got)
			}
			got = mustAcquire(t, q, fmt.Sprint(i))
			time.Sleep(3 * ms) // give the quorum time to ask all nodes that are not set aside
		}
		// Wait for the second half of the term, in which the quorum makes no background repairs.
		time.Sleep(got.TTL / 2)
		sick.Store(false)
		time.Sleep(2 * time.Second)
		if c[0].holder() != "" {
			t.Fatal("the node was asked")
		}
		got.Start = time.Now()
		if err := q.Renew(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * ms)
		if c[0].holder() != got.Owner {
			t.Fatal("the node was not given the key by the renewal")
		}
		if err := q.Release(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * ms)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key, want none: %v", n, c.owners())
		}
	})
}

// A slow, busy node is asked to raise the token of a lease that it granted, and still gets the
// release.
func TestSlowNodeGetsReleaseAfterTokenRaise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
			if node == 0 {
				return messageFate{requestDelay: 100 * ms}
			}
			return messageFate{requestDelay: ms}
		})
		held := mustAcquire(t, q, "a")
		time.Sleep(200 * ms)
		for i := range 20 {
			other := leaseFor(fmt.Sprint(i))
			if _, err := q.Acquire(t.Context(), other); !errors.Is(err, backend.ErrHeld) {
				t.Fatalf("got %v, want ErrHeld", err)
			}
		}
		time.Sleep(200 * ms)
		held.Token += 16
		held, err := q.Acquire(t.Context(), held)
		if err != nil {
			t.Fatal(err)
		}
		if err := q.Release(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key, want none: %v", n, c.owners())
		}
	})
}

// If an owner repeats its Acquire, the lease that a slow node grants is released there too.
func TestSlowNodeIsReleasedAfterARepeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, sent := newCluster(0, 0, 0), make(chan struct{}, 1)
		q := c.newClient(t, nil, func(node int, op string, l backend.Lease) messageFate {
			if node > 0 {
				return messageFate{requestDelay: ms}
			}
			if op == "acquire" && l.Owner == "last" {
				sent <- struct{}{}
			}
			return messageFate{requestDelay: 30 * ms}
		})
		for i := range 100 {
			got := mustAcquire(t, q, fmt.Sprint(i))
			time.Sleep(3 * ms) // give the quorum time to ask all nodes
			if err := q.Release(t.Context(), got); err != nil {
				t.Fatal(err)
			}
		}
		last := mustAcquire(t, q, "last")
		time.Sleep(3 * ms)
		if _, err := q.Acquire(t.Context(), last); err != nil {
			t.Fatal(err)
		}
		<-sent
		if err := q.Release(t.Context(), last); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key, want none: %v", n, c.owners())
		}
	})
}

// Release must not reach its majority early by counting a node that was never asked for the lease,
// while another node still has the key. The node with the key would refuse the next client, which
// would then have to wait for the slow node.
func TestReleaseWaitsForNodesThatHoldTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		route := func(node int, op string, _ backend.Lease) messageFate {
			if node == 2 && op == "release" {
				return messageFate{requestDelay: ms}
			}
			return messageFate{requestDelay: []time.Duration{30 * ms, ms / 4, ms / 4}[node]}
		}
		q, next := c.newClient(t, nil, route), c.newClient(t, nil, route)
		for i := range 100 {
			got := mustAcquire(t, q, fmt.Sprint(i))
			time.Sleep(3 * ms) // give the quorum time to ask all nodes
			if err := q.Release(t.Context(), got); err != nil {
				t.Fatal(err)
			}
			begun := time.Now()
			got = mustAcquire(t, next, fmt.Sprint("next ", i))
			if took := time.Since(begun); took > 5*ms {
				t.Fatalf("the next had to wait for %v in cycle %d", took, i)
			}
			if err := next.Release(t.Context(), got); err != nil {
				t.Fatal(err)
			}
			time.Sleep(ms)
		}
	})
}

// grantingWaiter is a node whose Wait grants a free key at once, whatever the node's delay is.
type grantingWaiter struct{ *remoteNode }

func (w grantingWaiter) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got, err := w.store.Acquire(ctx, want)
	if err != nil {
		return backend.Lease{}, nil
	}
	return got, nil
}

// Each turn of a waiter leaves the slow node a release. A vote that needs that node has to come
// after those releases, but must not wait for them one by one.
func TestReleasesDoNotPileUpForASlowNode(t *testing.T) {
	const slow = 100 * ms
	for name, isResent := range map[string]bool{"sent once": false, "sent again": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newRemoteNodes(3)
				var members []backend.Backend
				for i, delay := range []time.Duration{ms, ms, slow} {
					nodes[i].setDelay(delay)
					members = append(members, grantingWaiter{nodes[i]})
				}
				q, err := quorum.New(members, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer q.Close(t.Context())
				nodes[2].setDown(isResent)
				for turn := range 200 {
					want := leaseFor(fmt.Sprint(turn))
					hint, err := q.Wait(t.Context(), want)
					if err != nil {
						t.Fatal(err)
					}
					want.Ticket = hint.Ticket
					held, err := q.Acquire(t.Context(), want)
					if err = errors.Join(err, q.Release(t.Context(), held)); err != nil {
						t.Fatal(err)
					}
				}
				if isResent {
					nodes[2].setDown(false)
					time.Sleep(20 * slow)
				}

				nodes[0].setDown(true)
				begun := time.Now()
				mustAcquire(t, q, "last")
				if took := time.Since(begun); took > 4*slow {
					t.Errorf("the vote took %v, want a few round trips of %v", took, slow)
				}
			})
		})
	}
}
