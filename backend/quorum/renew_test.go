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
	"weak"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// Renewals spread a hold from a bare majority to all nodes. Any minority may then forget it, and a
// second client still gets no majority.
func TestRenewalsSpreadHoldToAllNodes(t *testing.T) {
	for _, away := range [][]int{{3, 4}, {0, 1}, {1, 3}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(0, 0, 0, 0, 0)
			var back atomic.Bool
			q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
				return messageFate{requestDelay: ms, requestLost: slices.Contains(away, node) && !back.Load()}
			})
			held := mustAcquire(t, q, "a")
			time.Sleep(2 * time.Second)
			if n := c.lockedNodeCount(); n != 3 {
				t.Fatalf("%d nodes hold the key, want 3", n)
			}
			back.Store(true)
			// Renew twice, since the first renewal may only reveal that an unresponsive node is
			// back.
			for range 2 {
				held.Start = time.Now()
				if err := q.Renew(t.Context(), held); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			if n := c.lockedNodeCount(); n != 5 {
				t.Errorf("%v were away: %d nodes hold the key after two renewals, want 5", away, n)
			}
			c[0].wipe()
			c[2].wipe()
			if _, err := c.newClient(t, nil, nil).Acquire(t.Context(), leaseFor("b")); !errors.Is(err, backend.ErrHeld) {
				t.Errorf("%v were away, two others forgot: got %v for a second client, want ErrHeld", away, err)
			}
		})
	}
}

// A failed renewal releases the lease on no node.
func TestFailedRenewalReleasesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		var down atomic.Bool
		var releases atomic.Int32
		q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			if op == "release" {
				releases.Add(1)
			}
			return messageFate{requestDelay: ms, requestLost: down.Load() && node > 0}
		})
		held := mustAcquire(t, q, "a")
		down.Store(true)
		for range 2 {
			if err := q.Renew(t.Context(), held); err == nil || errors.Is(err, backend.ErrLost) {
				t.Errorf("got %v, want an unknown outcome", err)
			}
		}
		time.Sleep(time.Second)
		if n := c.lockedNodeCount(); n != 3 || releases.Load() != 0 {
			t.Errorf("%d nodes hold the key after %d releases, want 3 and none", n, releases.Load())
		}
		down.Store(false)
		if err := q.Renew(t.Context(), held); err != nil {
			t.Errorf("the hold was valid: %v", err)
		}
	})
}

// Each attempt asks each node exactly once, even if many attempts run at the same time and the
// caller changes the slice that it passed to New.
func TestEachNodeIsAskedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		asked := map[string]int{}
		var nodes []backend.Backend
		for i := range 5 {
			nodes = append(nodes, newLink(t, memory.New(nil), func(op string, l backend.Lease) messageFate {
				mu.Lock()
				defer mu.Unlock()
				// Count new attempts, not Acquires that just raise the token.
				if op == "acquire" && l.Token == 0 {
					asked[fmt.Sprint(l.Owner, " of node ", i)]++
				}
				return messageFate{requestDelay: time.Duration(rand.N(5)) * ms}
			}))
		}
		q, err := quorum.New(nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		var all sync.WaitGroup
		for i := range 50 {
			all.Go(func() {
				want := leaseFor(fmt.Sprint("attempt ", i))
				want.Key = fmt.Sprint("k", i)
				if _, err := q.Acquire(t.Context(), want); err != nil {
					t.Error(err)
				}
			})
			rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		}
		clear(nodes)
		all.Wait()
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
		for i := range 50 {
			for node := range 5 {
				if n := asked[fmt.Sprint("attempt ", i, " of node ", node)]; n != 1 {
					t.Errorf("node %d was asked %d times by one attempt", node, n)
				}
			}
		}
	})
}

// A quorum remembers nothing about keys that nobody holds, whether they were released or have
// expired.
func TestQuorumForgetsKeysThatNobodyHolds(t *testing.T) {
	effort.Full(t, "what many keys or clients cost")
	synctest.Test(t, func(t *testing.T) {
		q, err := quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}, nil)
		if err != nil {
			t.Fatal(err)
		}
		most := 0
		for i := range 6000 {
			l := backend.Lease{Key: fmt.Sprint("name ", i), Owner: fmt.Sprint("o", i), TTL: time.Second, Start: time.Now()}
			held, err := q.Acquire(t.Context(), l)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(ms)
			if i%2 == 0 {
				if err := q.Release(t.Context(), held); err != nil {
					t.Fatal(err)
				}
			}
			most = max(most, q.Remembered())
		}
		t.Logf("at most %d", most)
		if most > 2000 { // 500 keys are held at a time
			t.Errorf("as much as %d is remembered", most)
		}
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A node misses a release because it died before the quorum noticed. The quorum resends the release
// when the node is back, so the node does not keep the key for a whole term.
func TestMissedReleaseIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		var dead atomic.Bool
		q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
			return messageFate{requestDelay: ms, requestLost: node == 2 && dead.Load()}
		})
		held := mustAcquire(t, q, "a")
		time.Sleep(time.Second)
		dead.Store(true)
		if err := q.Release(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if n := c.lockedNodeCount(); n != 1 {
			t.Fatalf("%d nodes hold the key, want the dead one", n)
		}
		dead.Store(false)
		time.Sleep(2 * time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold the key 2 s after the node is back, want none", n)
		}
	})
}

// Two owners renew one key. Each renewal is first in line on one node and queued on the other, and
// they must not deadlock. The test arranges this order by sleeping in OnNode, which delays the
// first renewal.
func TestTwoRenewalsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		// Give each owner the key on one of the first two nodes. The third node is dead.
		for i, owner := range []string{"y", "x"} {
			c[i].setHolder(owner, time.Hour)
		}
		var q *quorum.Backend
		var both sync.WaitGroup
		renew := func(owner string) {
			l := leaseFor(owner)
			l.Token = 1
			begun := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := q.Renew(ctx, l); err == nil || time.Since(begun) > 5*time.Second {
				t.Errorf("%s: got %v after %v", owner, err, time.Since(begun))
			}
		}
		told := func(s backend.NodeState) {
			if s.Name == "node 1" && s.Aside {
				both.Go(func() { renew("y") })
				time.Sleep(10 * ms)
			}
		}
		q = c.newClient(t, &quorum.Options{OnNode: told}, func(node int, op string, _ backend.Lease) messageFate {
			f := messageFate{requestDelay: ms, requestLost: node == 2}
			if op == "acquire" {
				f.requestDelay = 200 * ms
			}
			return f
		})
		both.Go(func() {
			other := leaseFor("z")
			other.Key = "other"
			_, _ = q.Acquire(t.Context(), other)
		})
		time.Sleep(150 * ms)
		renew("x")
		both.Wait()
	})
}

// A hold may last long, so it must not keep the context of its Acquire alive.
func TestHoldKeepsNoContext(t *testing.T) {
	q := newCluster(0, 0, 0, 0, 0).newClient(t, nil, nil)
	kept := func() weak.Pointer[[]byte] {
		request := make([]byte, 1<<10)
		ctx := context.WithValue(t.Context(), t, &request)
		if _, err := q.Acquire(ctx, leaseFor("a")); err != nil {
			t.Fatal(err)
		}
		return weak.Make(&request)
	}()
	for deadline := time.Now().Add(5 * time.Second); kept.Value() != nil; time.Sleep(10 * ms) {
		if runtime.GC(); time.Now().After(deadline) {
			t.Fatal("it is kept")
		}
	}
	runtime.KeepAlive(q)
}
