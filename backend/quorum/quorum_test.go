package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

func TestBadInputIsRefusedAtOnce(t *testing.T) {
	m := memory.New(nil)
	for name, tc := range map[string]struct {
		nodes []backend.Backend
		o     *quorum.Options
		field string
	}{
		"no node":          {nil, nil, "nodes"},
		"nil node":         {[]backend.Backend{m, nil}, nil, "nodes"},
		"nil pointer":      {[]backend.Backend{m, (*memory.Backend)(nil)}, nil, "nodes"},
		"one node twice":   {[]backend.Backend{m, memory.New(nil), m}, nil, "nodes"},
		"negative timeout": {[]backend.Backend{m}, &quorum.Options{NodeTimeout: -1}, "NodeTimeout"},
		"negative bound":   {[]backend.Backend{m}, &quorum.Options{MaxInFlight: -1}, "MaxInFlight"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := quorum.New(tc.nodes, tc.o)
			var invalid *backend.InvalidError
			if !errors.As(err, &invalid) || invalid.Field != tc.field {
				t.Errorf("got %v, want an *InvalidError for %s", err, tc.field)
			}
		})
	}
}

// A majority means more than half of all configured nodes, whatever their number.
func TestMajorityIsOfAllConfiguredNodes(t *testing.T) {
	for n := 1; n <= 9; n++ {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				need := n/2 + 1
				var up []int
				for i := range need {
					up = append(up, i)
				}
				c := newCluster(make([]backend.Token, n)...)
				_, err := c.newClient(t, nil, reachOnly(up[1:]...)).Acquire(t.Context(), leaseFor("a"))
				var q *backend.QuorumError
				if !errors.As(err, &q) || q.Verdict != nil || errors.Is(err, backend.ErrHeld) {
					t.Errorf("with %d nodes: got %v, want an unknown outcome", need-1, err)
				}
				time.Sleep(10 * time.Second)
				mustAcquire(t, c.newClient(t, nil, reachOnly(up...)), "b")
			})
		})
	}
}

// ErrHeld needs the answers of a majority.
func TestErrHeldNeedsAnswersFromAMajority(t *testing.T) {
	reachable := func(nodes ...int) func(int, string, backend.Lease) messageFate { return reachOnly(nodes...) }
	for name, tc := range map[string]struct {
		held []int // nodes on which another owner has the key
		up   []int
		want error
	}{
		"all refuse":                       {[]int{0, 1, 2, 3, 4}, []int{0, 1, 2, 3, 4}, backend.ErrHeld},
		"majority refuses, others dead":    {[]int{2, 3, 4}, []int{2, 3, 4}, backend.ErrHeld},
		"even split, one node silent":      {[]int{0, 1}, []int{0, 1, 2, 3}, backend.ErrHeld},
		"too few answer to call it held":   {[]int{3, 4}, []int{3, 4}, nil},
		"granted by a minority, rest dead": {nil, []int{0, 1}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(0, 0, 0, 0, 0)
				for _, i := range tc.held {
					c[i].setHolder("other", time.Hour)
				}
				q := c.newClient(t, nil, reachable(tc.up...))
				_, err := q.Acquire(t.Context(), leaseFor("a"))
				if err == nil || errors.Is(err, backend.ErrHeld) != (tc.want != nil) {
					t.Fatalf("got %v, want ErrHeld to be %v", err, tc.want != nil)
				}
				if errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("a node's time-out passes for the caller's deadline: %v", err)
				}
				if tc.want == nil {
					q.Release(t.Context(), leaseFor("a"))
				}
				time.Sleep(5 * time.Second)
				if n := c.lockedNodeCount(); n != len(tc.held) {
					t.Errorf("%d nodes hold a key, want only the %d of another", n, len(tc.held))
				}
			})
		})
	}
}

// Acquire returns as soon as its context ends, and the following Release leaves no key behind.
func TestCancelIsPromptAndLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		q := c.newClient(t, nil, func(int, string, backend.Lease) messageFate {
			return messageFate{requestDelay: 125 * ms, replyDelay: 125 * ms}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 100*ms)
		defer cancel()
		begun, want := time.Now(), leaseFor("a")
		_, err := q.Acquire(ctx, want)
		if took := time.Since(begun); took != 100*ms || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v after %v, want the deadline after 100ms", err, took)
		}
		if err := q.Release(ctx, want); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("release under a dead context: got %v", err)
		}
		time.Sleep(time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key, want none", n)
		}
	})
}

// A dead minority does not make a release or a renewal fail.
func TestDeadMinorityFailsNoCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		q := c.newClient(t, nil, reachOnly(0, 1, 2))
		got := mustAcquire(t, q, "a")
		if err := q.Renew(t.Context(), got); err != nil {
			t.Error(err)
		}
		if err := q.Release(t.Context(), got); err != nil {
			t.Error(err)
		}
	})
}

// Renew returns ErrLost once so many nodes have lost the lease that the rest are not a majority.
func TestRenewReturnsErrLostWhenNoMajorityIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q := c.newClient(t, nil, nil)
		got := mustAcquire(t, q, "a")
		c[0].wipe()
		if err := q.Renew(t.Context(), got); err != nil {
			t.Errorf("one node of three forgot: %v", err)
		}
		time.Sleep(time.Second)
		if n := c.lockedNodeCount(); n != 3 {
			t.Errorf("%d nodes hold the key after a renewal, want 3: the one that forgot is refilled", n)
		}
		c[0].wipe()
		c[1].wipe()
		if err := q.Renew(t.Context(), got); !errors.Is(err, backend.ErrLost) {
			t.Errorf("two nodes of three forgot: got %v, want ErrLost", err)
		}
		time.Sleep(time.Second)
		if n := c.lockedNodeCount(); n != 1 {
			t.Errorf("%d nodes hold the key, want 1: a hold that is lost is not refilled", n)
		}
	})
}

// A repair that is due after the release is not sent. If the repair was sent earlier, the release
// follows it.
func TestRepairDoesNotOutliveTheRelease(t *testing.T) {
	for _, late := range []time.Duration{0, 50 * ms} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(0, 0, 0)
			q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
				if node == 0 && op != "release" {
					return messageFate{requestDelay: 20 * ms, replyDelay: 20 * ms}
				}
				return messageFate{}
			})
			got := mustAcquire(t, q, "a")
			time.Sleep(time.Second)
			c[0].wipe()
			if err := q.Renew(t.Context(), got); err != nil {
				t.Fatal(err)
			}
			time.Sleep(late)
			if err := q.Release(t.Context(), got); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			if n := c.lockedNodeCount(); n != 0 {
				t.Errorf("released %v after the renewal: %d nodes hold a key, want none", late, n)
			}
		})
	}
}

// The lease ends when fewer than a majority of its nodes hold it.
func TestGrantedTTLIsCoveredByAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes []backend.Backend
		terms := []time.Duration{5, 1, 3, 2, 4}
		for _, ttl := range terms {
			nodes = append(nodes, withTermLimit(memory.New(nil), ttl*time.Second))
		}
		q, err := quorum.New(nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		got := mustAcquire(t, q, "a")
		// Any three nodes may answer first, and the lease gets the shortest of their terms.
		if got.TTL > 3*time.Second || got.TTL < time.Second {
			t.Errorf("got a term of %v, want that of the third longest of those that counted", got.TTL)
		}
		time.Sleep(time.Second)
		holding := 0
		for _, ttl := range terms {
			if ttl*time.Second >= got.TTL {
				holding++
			}
		}
		if holding < 3 {
			t.Errorf("only %d nodes hold the key to the end of %v", holding, got.TTL)
		}
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// withTermLimit wraps b so that it grants terms of at most ttl.
func withTermLimit(b backend.Backend, ttl time.Duration) backend.Backend {
	d := backendtest.New(b)
	d.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		want.TTL = min(want.TTL, ttl)
		return b.Acquire(ctx, want)
	})
	return d
}

// Acquire fails for an owner whose Release is still in flight.
func TestReleasedOwnerAcquiresNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q := c.newClient(t, nil, func(int, string, backend.Lease) messageFate { return messageFate{requestDelay: 100 * ms} })
		go q.Release(t.Context(), leaseFor("a"))
		time.Sleep(ms)
		if got, err := q.Acquire(t.Context(), leaseFor("a")); err == nil {
			t.Errorf("granted token %d to a released owner", got.Token)
		}
		time.Sleep(time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key, want none", n)
		}
	})
}

// newTokenlessNode returns a node whose grants have no tokens.
func newTokenlessNode() backend.Backend { return backendtest.Tokenless(memory.New(nil)) }

func TestNodeWithoutTokensDoesNotCountAmongOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, err := quorum.New([]backend.Backend{memory.New(nil), newTokenlessNode(), newTokenlessNode()}, nil)
		if err != nil {
			t.Fatal(err)
		}
		// Any two nodes may answer first. Two nodes without tokens agree on token zero, and a node
		// with tokens never agrees with a node without them.
		got, err := q.Acquire(t.Context(), leaseFor("a"))
		if err == nil && got.Token != 0 {
			t.Errorf("token %d stands on one node only", got.Token)
		}
		q.Release(t.Context(), leaseFor("a"))
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
