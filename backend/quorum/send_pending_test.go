package quorum_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// When a frozen server thaws, it runs an old Acquire and grants a full term. No release can reach
// the server before then, so the quorum has to keep the pending release even after the caller's
// term has ended.
func TestLateGrantByThawedNodeIsReleased(t *testing.T) {
	for name, releaseAfter := range map[string]time.Duration{"released within the term": 2 * time.Second, "released after it": time.Minute} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newRemoteNodes(3)
				q := quorumOf(t, nodes...)
				nodes[2].freeze()
				held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
				// Take the node down too, so that releases fail instead of waiting in its backlog.
				nodes[2].setDown(true)
				time.Sleep(releaseAfter)
				q.Remembered()                   // called to drop expired state
				_ = q.Release(t.Context(), held) // returns ErrLost if the term is over
				time.Sleep(10 * time.Minute)

				nodes[2].thaw()
				if !nodes[2].stateOf("k").Held {
					t.Fatal("the node did not grant the old Acquire")
				}
				nodes[2].setDown(false)
				time.Sleep(time.Second + ms)
				wantFree(t, nodes, "k")
				if n := q.Remembered(); n != 0 {
					t.Errorf("%d things are remembered, want none", n)
				}
			})
		})
	}
}

func TestReleaseIsForgottenIfTheNodeNeverGotTheAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		nodes[2].setDown(true)
		if err := q.Release(t.Context(), mustAcquireOnAllNodes(t, q, leaseFor("a"))); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n := q.Remembered(); n != 0 {
			t.Errorf("%d things are remembered, want none", n)
		}
	})
}

func TestCloseSendsPendingReleasesToANodeThatAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
		nodes[2].setDown(true)
		if err := q.Release(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		nodes[2].setDown(false)
		other := leaseFor("b")
		other.Key, other.Token = "other", 5 // with a floor, all nodes are asked at once
		if _, err := q.Acquire(t.Context(), other); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if err := q.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantFree(t, nodes, "k")
	})
}

// A node answers all requests except one pending release, which is still in flight at Close. Close
// must still send the releases that are queued behind it.
func TestCloseKeepsSendingReleasesAfterOneIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		first, second := mustAcquireOnAllNodes(t, q, leaseOnKey("a")), mustAcquireOnAllNodes(t, q, leaseOnKey("b"))
		nodes[2].setDown(true)
		for _, held := range []backend.Lease{first, second} {
			if err := q.Release(t.Context(), held); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		nodes[2].setDown(false)
		nodes[2].freeze()
		time.Sleep(130 * ms)
		nodes[2].withLock(func() { nodes[2].frozen, nodes[2].backlog = false, nil })
		mustAcquireOnAllNodes(t, q, leaseOnKey("c"))
		if err := q.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantFree(t, nodes, "b")
	})
}

// A burst of calls succeeds, no node gets more than MaxInFlight at once, and a slow node gets every
// release, however far it falls behind.
func TestBurstOfReleasesStaysWithinMaxInFlight(t *testing.T) {
	const keys, limit = 150, 4
	for name, c := range map[string]struct {
		callers    int
		fast, slow time.Duration
	}{
		"all at once": {callers: keys, fast: ms, slow: ms},
		"all at once, for longer than NodeTimeout": {callers: keys, fast: 100 * ms, slow: 100 * ms},
		"few callers, a slow node":                 {callers: 4, fast: ms, slow: 20 * ms},
		"a node that can't keep up at all":         {callers: 4, fast: ms, slow: 100 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newRemoteNodes(3)
				q, err := quorum.New([]backend.Backend{nodes[0], nodes[1], nodes[2]}, &quorum.Options{MaxInFlight: limit})
				if err != nil {
					t.Fatal(err)
				}
				defer q.Close(context.Background())
				held := make(chan backend.Lease, keys)
				for i := range keys {
					held <- mustAcquireOnAllNodes(t, q, backend.Lease{Key: fmt.Sprint(i), Owner: fmt.Sprint("o", i), TTL: time.Minute})
				}
				close(held)
				nodes[0].setDelay(c.fast)
				nodes[1].setDelay(c.fast)
				nodes[2].setDelay(c.slow)
				var callers sync.WaitGroup
				for range c.callers {
					callers.Go(func() {
						for l := range held {
							if err := q.Release(t.Context(), l); err != nil {
								t.Error(err)
								return
							}
						}
					})
				}
				callers.Wait()
				time.Sleep(10 * time.Second)
				for i := range keys {
					wantFree(t, nodes, fmt.Sprint(i))
				}
				for i, n := range nodes {
					if n.peakInFlight > limit {
						t.Errorf("node %d had %d requests at once, want at most %d", i, n.peakInFlight, limit)
					}
				}
			})
		})
	}
}

func TestRenewalDoesNotWaitBehindABurstOfNewLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q, err := quorum.New([]backend.Backend{nodes[0], nodes[1], nodes[2]}, &quorum.Options{MaxInFlight: 4})
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close(context.Background())
		held := mustAcquireOnAllNodes(t, q, backend.Lease{Key: "leader", Owner: "o", TTL: time.Minute})
		for _, n := range nodes {
			n.setDelay(100 * ms)
		}
		var burst sync.WaitGroup
		for i := range 200 {
			burst.Go(func() {
				_, _ = q.Acquire(t.Context(), backend.Lease{Key: fmt.Sprint(i), Owner: fmt.Sprint("o", i), TTL: time.Minute})
			})
		}
		synctest.Wait()
		held.Start = time.Now()
		if err := q.Renew(t.Context(), held); err != nil || time.Since(held.Start) > 300*ms {
			t.Errorf("the renewal took %v: %v", time.Since(held.Start), err)
		}
		burst.Wait()
	})
}

// The older release is stuck behind an unanswered request, so the newer release enters the retry
// queue first. The node must still receive the older release first.
func TestPendingReleasesAreSentOldestFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		var sent []string
		watched := backendtest.Through(nodes[2], func(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
			got, err := next(ctx, c.Lease)
			if c.Verb == backendtest.Release && err == nil {
				nodes[2].withLock(func() { sent = append(sent, c.Lease.Key) })
			}
			return got, err
		})
		q, err := quorum.New([]backend.Backend{nodes[0], nodes[1], watched}, &quorum.Options{NodeTimeout: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close(context.Background())
		older, newer := mustAcquireOnAllNodes(t, q, leaseOnKey("b")), mustAcquireOnAllNodes(t, q, leaseOnKey("a"))
		nodes[2].freeze()
		if err := q.Renew(t.Context(), older); err != nil {
			t.Fatal(err)
		}
		if err := q.Release(t.Context(), older); err != nil {
			t.Fatal(err)
		}
		time.Sleep(990 * ms)
		nodes[2].setDown(true)
		if err := q.Release(t.Context(), newer); err != nil {
			t.Fatal(err)
		}
		// Wait until the renewal has timed out, but not so long that either release is retried.
		time.Sleep(20 * ms)
		nodes[2].thaw()
		nodes[2].setDown(false)
		time.Sleep(2 * time.Second)
		nodes[2].withLock(func() {
			if want := []string{"b", "a"}; !slices.Equal(sent, want) {
				t.Errorf("the node got the releases of %q, want %q", sent, want)
			}
		})
	})
}
