package quorum_test

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// One or two frozen nodes of five do not slow down locking. Neither goroutines nor messages pile up
// as the cycles go on.
func TestFrozenMinorityCostsNothing(t *testing.T) {
	for frozen := 1; frozen <= 2; frozen++ {
		t.Run(fmt.Sprint(frozen), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(0, 0, 0, 0, 0)
				q, f := newFreezableQuorum(t, c)
				before := runtime.NumGoroutine()
				f.freeze([]int{1, 3}[:frozen]...)
				cycles := 5000
				if !effort.IsLong() {
					cycles = 1000
				}
				begun := time.Now()
				for i := range cycles {
					got := mustAcquire(t, q, fmt.Sprint(i))
					if err := q.Release(t.Context(), got); err != nil {
						t.Fatal(err)
					}
				}
				// Allow for the first cycle, which waits for a moment.
				if took := time.Since(begun) - 2*time.Duration(cycles)*ms; took > 4*ms {
					t.Errorf("%d cycles took %v longer than with healthy nodes", cycles, took)
				}
				if n := f.queuedTotal.Load(); n > 400 {
					t.Errorf("%d messages to frozen nodes in %d cycles", n, cycles)
				}
				if n := runtime.NumGoroutine() - before; n > 400 {
					t.Errorf("%d goroutines pile up", n)
				}
				f.thaw()
				time.Sleep(3 * time.Second)
				if n := c.lockedNodeCount(); n != 0 {
					t.Errorf("%d nodes hold a key after the thaw, want none: %v", n, c.owners())
				}
				if err := q.Close(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A lease that a node granted before it froze is released there when it thaws, not a whole term
// later.
func TestFrozenNodeGetsReleaseWhenItThaws(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q, f := newFreezableQuorum(t, c)
		got := mustAcquire(t, q, "a")
		time.Sleep(10 * ms)
		f.freeze(2)
		for i := range 3 { // long enough for the node to be set aside
			time.Sleep(200 * ms)
			if err := q.Renew(t.Context(), got); err != nil {
				t.Fatal(i, err)
			}
		}
		if err := q.Release(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		if c.lockedNodeCount() != 1 {
			t.Fatalf("%d keys while the node is frozen, want its own", c.lockedNodeCount())
		}
		f.thaw()
		time.Sleep(2 * time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key 2 s after the thaw, want none", n)
		}
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A frozen node still gets its pending release if, during the freeze, other owners make and release
// attempts that never reach that node.
func TestPendingReleaseSurvivesOtherOwnersAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q, f := newFreezableQuorum(t, c)
		got := mustAcquire(t, q, "a")
		time.Sleep(10 * ms)
		f.freeze(2)
		for i := range 5 { // enough attempts that some come after the node is set aside
			other := leaseFor(fmt.Sprint(i))
			if _, err := q.Acquire(t.Context(), other); !errors.Is(err, backend.ErrHeld) {
				t.Fatalf("got %v, want ErrHeld", err)
			}
			time.Sleep(100 * ms)
		}
		if err := q.Release(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		f.thaw()
		time.Sleep(2 * time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key 2 s after the thaw, want none: %v", n, c.owners())
		}
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// OnNode is told once when a node is set aside and once when it is back.
func TestOnNodeReportsEachChangeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &freezer{}
		var nodes []backend.Backend
		for i, s := range newCluster(0, 0, 0) {
			nodes = append(nodes, f.wrap(i, s))
		}
		var mu sync.Mutex
		var told []string
		q, err := quorum.New(nodes, &quorum.Options{OnNode: func(s backend.NodeState) {
			mu.Lock()
			defer mu.Unlock()
			told = append(told, fmt.Sprint(s.Name, " ", s.Aside))
		}})
		if err != nil {
			t.Fatal(err)
		}
		cycle := func(n int) {
			for range n {
				got := mustAcquire(t, q, fmt.Sprint(time.Now().UnixNano()))
				if err := q.Release(t.Context(), got); err != nil {
					t.Fatal(err)
				}
			}
		}
		cycle(10)
		f.freeze(1)
		cycle(500)
		f.thaw()
		time.Sleep(time.Second)
		cycle(10)
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if got, want := fmt.Sprint(told), "[node 1 true node 1 false]"; got != want {
			t.Errorf("told %s, want %s", got, want)
		}
	})
}

// After a split vote on the other nodes, an attempt does not wait for the ping of a frozen node.
func TestSplitVoteDoesNotWaitForAPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q, f := newFreezableQuorum(t, c)
		f.freeze(2)
		first := leaseFor("first")
		first.Key = "another"
		if _, err := q.Acquire(t.Context(), first); err != nil {
			t.Fatal(err)
		}
		time.Sleep(200 * ms) // wait until the node is set aside
		c[0].wipe()
		c[1].wipe()
		if _, err := c[0].Acquire(t.Context(), leaseFor("other")); err != nil {
			t.Fatal(err)
		}
		asked, begun := f.queuedTotal.Load(), time.Now()
		_, err := q.Acquire(t.Context(), leaseFor("a"))
		if took := time.Since(begun); !errors.Is(err, backend.ErrSplit) || took > 10*ms {
			t.Errorf("got %v after %v, want ErrSplit at once", err, took)
		}
		time.Sleep(ms)
		if f.queuedTotal.Load() == asked {
			t.Error("the frozen node was not asked again")
		}
		f.thaw()
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// While a majority is frozen, each Acquire fails in bounded time with an unknown outcome. After the
// thaw, Acquire works again.
func TestFrozenMajorityFailsCallsUntilItThaws(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q, f := newFreezableQuorum(t, c)
		f.freeze(0, 1)
		for i := range 5 {
			want := leaseFor(fmt.Sprint("a", i))
			begun := time.Now()
			_, err := q.Acquire(t.Context(), want)
			var failed *backend.QuorumError
			if !errors.As(err, &failed) || failed.Verdict != nil {
				t.Errorf("got %v, want an unknown outcome", err)
			}
			if took := time.Since(begun); took > 2*time.Second {
				t.Errorf("failing took %v", took)
			}
			q.Release(t.Context(), want)
		}
		f.thaw()
		time.Sleep(2 * time.Second)
		mustAcquire(t, q, "b")
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// Contenders that split the vote all get the lock in the end.
func TestAllContendersAcquireDespiteSplitVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const contenders = 20
		c := newCluster(0, 0, 0, 0, 0)
		begun := time.Now()
		var all sync.WaitGroup
		for id := range contenders {
			q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
				d := time.Duration((node*7+id*3)%5+1) * 200 * time.Microsecond
				return messageFate{requestDelay: d, replyDelay: d}
			})
			all.Go(func() { lockAndReleaseOnce(t, q, id) })
		}
		all.Wait()
		t.Logf("%d contenders took %v", contenders, time.Since(begun))
		if took := time.Since(begun); took > 20*time.Second {
			t.Errorf("%d contenders took %v", contenders, took)
		}
	})
}

func lockAndReleaseOnce(t *testing.T, q *quorum.Backend, id int) {
	ticket := ""
	for n := 0; ; n++ {
		want := leaseFor(fmt.Sprint(id, "-", n))
		want.Ticket = ticket
		got, err := q.Acquire(t.Context(), want)
		if err == nil {
			if err := q.Release(t.Context(), got); err != nil {
				t.Error(err)
			}
			return
		}
		if !errors.Is(err, backend.ErrHeld) {
			t.Error(err)
			return
		}
		want = leaseFor(fmt.Sprint(id, "+", n))
		want.Ticket = ticket
		hint, err := q.Wait(t.Context(), want)
		if err != nil {
			t.Error(err)
			return
		}
		ticket = hint.Ticket
	}
}
