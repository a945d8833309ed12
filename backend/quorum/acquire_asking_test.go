package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

func TestCycleTakesTwoRoundTripsToTheNearestMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		roundTrips := []time.Duration{ms * 3 / 2, ms / 4, ms, ms / 2, ms / 4}
		c := newCluster(0, 0, 0, 0, 0)
		q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
			return messageFate{replyDelay: roundTrips[node]}
		})
		for i := range 10 {
			want := leaseFor(fmt.Sprint("owner ", i))
			want.Key = fmt.Sprint("key ", i)
			held, err := q.Acquire(t.Context(), want)
			if err != nil || c.lockedNodeCount() != len(c) {
				t.Fatalf("got %v and %d nodes, want all nodes", err, c.lockedNodeCount())
			}
			err = q.Release(t.Context(), held)
			if took := time.Since(want.Start); err != nil || took != ms {
				t.Errorf("%s: got %v after %v, want a cycle of 1 ms", want.Key, err, took)
			}
			time.Sleep(5 * ms)
		}
	})
}

func TestEvenBriefHoldsReachEveryIdleNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		q := newCluster(0, 0, 0).newClient(t, nil, func(_ int, op string, l backend.Lease) messageFate {
			if op == "acquire" && l.Token == 0 {
				asked.Add(1)
			}
			return messageFate{}
		})
		for i := range 100 {
			if err := q.Release(t.Context(), mustAcquire(t, q, fmt.Sprint("owner ", i))); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if asked.Load() != 300 {
			t.Errorf("three nodes were asked %d times for 100 holds", asked.Load())
		}
	})
}

// Requests for one key reach a node one at a time, so a distant node can't keep up with short
// holds. It must skip most of them instead of building up a backlog.
func TestFarNodeDoesNotFallBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		roundTrips := []time.Duration{3 * ms, 3 * ms, 70 * ms}
		c := newCluster(0, 0, 0)
		q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
			return messageFate{requestDelay: roundTrips[node]}
		})
		for i := range 100 {
			if err := q.Release(t.Context(), mustAcquire(t, q, fmt.Sprint("owner ", i))); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * roundTrips[2])
		if n := q.Remembered(); n != 0 || c.lockedNodeCount() != 0 {
			t.Errorf("two round trips after the last hold, %d things are remembered and %q hold the key", n, c.owners())
		}
	})
}

// If a retried Acquire is refused, it releases what the nodes granted to the first try.
func TestRefusedRetryReleasesEarlierGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		for _, s := range c[2:] {
			s.setHolder("other", time.Hour)
		}
		var repeat atomic.Bool
		q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			return messageFate{requestDelay: ms / 4, replyDelay: ms / 4, requestLost: repeat.Load() && op == "acquire" && node < 2}
		})
		ctx, cancel := context.WithTimeout(t.Context(), ms/10)
		defer cancel()
		want := leaseFor("a")
		if _, err := q.Acquire(ctx, want); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want the caller's deadline", err)
		}
		time.Sleep(ms)
		repeat.Store(true)
		if _, err := q.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		time.Sleep(4 * time.Second) // the term is 8 s
		if slices.Contains(c.owners(), "a") {
			t.Errorf("what was granted is still there: %q", c.owners())
		}
	})
}

// An Acquire may be repeated after its term has ended. The release must still go to all nodes,
// since the first Acquire may yet arrive at any of them.
func TestAcquireRetriedAfterExpiryIsReleasedOnAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var far atomic.Bool
		c := newCluster(0, 0, 0, 0, 0)
		q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
			switch {
			case !far.Load():
				return messageFate{requestDelay: ms / 4, replyDelay: ms / 4}
			case node < 3:
				return messageFate{requestDelay: 5 * ms}
			}
			return messageFate{requestDelay: 300 * ms}
		})
		far.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 4*ms)
		defer cancel()
		want := leaseFor("a")
		want.TTL = 100 * ms
		if _, err := q.Acquire(ctx, want); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want the caller's deadline", err)
		}
		far.Store(false)
		time.Sleep(110 * ms)
		got, err := q.Acquire(t.Context(), want)
		if err != nil {
			t.Fatal(err)
		}
		_ = q.Release(t.Context(), got)
		time.Sleep(200 * ms)
		if owners := strings.Join(c.owners(), ","); strings.Contains(owners, "a") {
			t.Errorf("it is still there: %s", owners)
		}
	})
}
