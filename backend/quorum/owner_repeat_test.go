package quorum_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// If an Acquire is repeated after its term has ended, the node grants a new term. The quorum must
// release that grant too.
func TestGrantAfterExpiryIsEventuallyReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		var sick atomic.Bool
		q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			out := node == 2 && sick.Load()
			return messageFate{requestDelay: ms, requestLost: out && op == "release", replyLost: out}
		})
		want := leaseFor("a")
		time.Sleep(want.TTL)
		sick.Store(true)
		if _, err := q.Acquire(t.Context(), want); err != nil {
			t.Fatal(err)
		}
		if err := q.Release(t.Context(), want); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		sick.Store(false)
		time.Sleep(2 * time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key, want none: %v", n, c.owners())
		}
	})
}

// If a node grants a lease in Wait, the quorum eventually releases that lease, even if the node has
// answered no other request.
func TestLeaseGrantedByWaitIsEventuallyReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s modelServer
		var sick atomic.Bool
		node := newLink(t, &s, func(string, backend.Lease) messageFate {
			return messageFate{requestDelay: ms, requestLost: sick.Load()}
		})
		q, err := quorum.New([]backend.Backend{backendtest.WithWait(node, node.Acquire)}, nil)
		if err != nil {
			t.Fatal(err)
		}
		hint, err := q.Wait(t.Context(), leaseFor("a"))
		if err != nil || s.holder() != "a" {
			t.Fatalf("got %v, %v; the node is held by %q", hint, err, s.holder())
		}
		sick.Store(true)
		_ = q.Release(t.Context(), leaseFor("a"))
		sick.Store(false)
		time.Sleep(2 * time.Second)
		if s.holder() != "" {
			t.Error("the key was not released")
		}
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A call that is repeated after renewals has an old Start, which must not shorten the hold.
func TestRepeatedAcquireDoesNotShortenRenewedHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		var sick atomic.Bool
		q, got := acquireOnFirstThreeNodes(t, c, func(node int) messageFate { return messageFate{requestDelay: ms, replyLost: node == 2 && sick.Load()} })
		lockForRival(c[3:])
		time.Sleep(3 * time.Second)
		renewed := got
		renewed.Start = time.Now()
		if err := q.Renew(t.Context(), renewed); err != nil {
			t.Fatal(err)
		}
		if _, err := q.Acquire(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(got.Start.Add(got.TTL)))
		sick.Store(true)
		if _, err := q.Acquire(t.Context(), got); errors.Is(err, backend.ErrHeld) {
			t.Errorf("%v before the end of validity: %v", time.Until(renewed.Until()), err)
		}
	})
}

// A lease has ended, but one slow node still has it. With a node that never had it, that is a majority
// which would agree on the old token.
func TestAcquireAfterALostRenewalHasALargerToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		var ended atomic.Bool
		q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			switch {
			case ended.Load():
				return messageFate{requestDelay: ms, requestLost: node == 1 && op == "acquire"}
			case node == 0:
				return messageFate{requestDelay: 50 * ms, requestLost: op == "renew"}
			}
			return messageFate{requestDelay: ms, requestLost: node == 2 || op == "renew"}
		})
		held := mustAcquire(t, q, "a")
		time.Sleep(time.Until(held.Start.Add(held.TTL + 20*ms)))
		ended.Store(true)
		if err := q.Renew(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Fatalf("got %v, want ErrLost", err)
		}
		want := held
		want.Token = 0
		if again, err := q.Acquire(t.Context(), want); err != nil || again.Token <= held.Token {
			t.Errorf("got token %d, %v, want more than %d", again.Token, err, held.Token)
		}
	})
}

// An Acquire that raises the token times out. Its retry must succeed even if the resulting token is
// larger than requested, since the first try never reported a token to the caller.
func TestTokenRaiseCanBeRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 7, 7)
		q, got := acquireOnFirstThreeNodes(t, c, func(node int) messageFate { return messageFate{requestDelay: time.Duration(5-node) * ms} })
		// This gives the lease to the other two nodes, which grant larger tokens.
		if _, err := q.Acquire(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		got.Token = 5
		ctx, cancel := context.WithTimeout(t.Context(), 4*ms)
		defer cancel()
		if _, err := q.Acquire(ctx, got); err == nil {
			t.Fatal("the raise did not take two round trips")
		}
		time.Sleep(time.Second)
		if again, err := q.Acquire(t.Context(), got); err != nil || again.Token != 8 {
			t.Errorf("got token %d, %v, want 8", again.Token, err)
		}
	})
}

// After ErrHeld nothing is left behind, even on a node that has been silent since it granted the
// key.
func TestLostHoldIsEventuallyReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		var sick atomic.Bool
		q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			return messageFate{requestDelay: ms, requestLost: node == 4 && sick.Load()}
		})
		held := mustAcquire(t, q, "a")
		time.Sleep(time.Second)
		sick.Store(true)
		for range 4 { // renew until the node is set aside
			time.Sleep(time.Second)
			held.Start = time.Now()
			if err := q.Renew(t.Context(), held); err != nil {
				t.Fatal(err)
			}
		}
		lockForRival(c[:4])
		if _, err := q.Acquire(t.Context(), held); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		sick.Store(false)
		time.Sleep(2500 * ms)
		if c[4].holder() != "" {
			t.Error("node 4 still holds the key")
		}
	})
}

// Release gives up a place in the queue even if the caller never got its ticket.
func TestReleaseLeavesQueueWithoutCallersTicket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &queueNode{hintAfter: time.Second}
		q := newQueueQuorum(t, node)
		ctx, cancel := context.WithTimeout(t.Context(), ms)
		defer cancel()
		if _, err := q.Wait(ctx, leaseFor("a")); err == nil {
			t.Fatal("there was a hint")
		}
		_, _ = q.Acquire(t.Context(), leaseFor("a"))
		_ = q.Release(t.Context(), leaseFor("a"))
		waited, gave := node.tickets("wait"), node.tickets("release")
		if !slices.Contains(gave, waited[0]) {
			t.Errorf("Wait showed %q, Release %q", waited, gave)
		}
	})
}
