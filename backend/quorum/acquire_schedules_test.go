package quorum_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

const ms = time.Millisecond

// Most tests in this file replay a message order that breaks a simpler version of the algorithm.
// doc/dev/background/cases.md lists each order and the rule that it breaks.

func mustAcquire(t *testing.T, q backend.Backend, owner string) backend.Lease {
	t.Helper()
	got, err := q.Acquire(t.Context(), leaseFor(owner))
	if err != nil {
		t.Fatalf("%s: %v", owner, err)
	}
	return got
}

// The quorum must raise the token on nodes that granted a smaller one. Otherwise those nodes would
// give the next holder the same token.
func TestTokenIsRaisedOnAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(1, 0, 0)
		a, b := c.newClient(t, nil, reachOnly(0, 1)), c.newClient(t, nil, reachOnly(1, 2))
		first := mustAcquire(t, a, "a")
		if err := a.Release(t.Context(), first); err != nil {
			t.Fatal(err)
		}
		second := mustAcquire(t, b, "b")
		if first.Token != 2 || second.Token != 3 {
			t.Errorf("tokens %d, then %d, want 2, then 3", first.Token, second.Token)
		}
	})
}

// Raising the token on a node that did not grant the lease would let a second holder get the same
// token.
func TestTokenIsRaisedOnlyOnNodesThatGranted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(1, 1, 0)
		a := c.newClient(t, nil, func(node int, op string, l backend.Lease) messageFate {
			return messageFate{requestDelay: 5 * ms, requestLost: node == 1 && l.Token == 0}
		})
		b := c.newClient(t, nil, func(node int, op string, l backend.Lease) messageFate {
			if node == 2 && op == "acquire" && l.Token == 0 {
				return messageFate{requestDelay: 40 * ms}
			}
			return messageFate{requestDelay: ms, requestLost: node == 0}
		})
		granted := make(chan backend.Lease)
		go func() {
			got, err := b.Acquire(t.Context(), leaseFor("b"))
			if err != nil {
				t.Error(err)
			}
			granted <- got
		}()
		first := mustAcquire(t, a, "a")
		if err := a.Release(t.Context(), first); err != nil {
			t.Fatal(err)
		}
		second := <-granted
		if first.Token != 2 || second.Token <= first.Token {
			t.Errorf("tokens %d and %d, want 2 and a larger one", first.Token, second.Token)
		}
	})
}

// A late grant with a larger token does not count toward the majority for the chosen token.
func TestLateGrantAboveTheTokenDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(1, 1, 0)
		a := c.newClient(t, nil, func(node int, op string, l backend.Lease) messageFate {
			switch {
			case node == 1:
				return messageFate{requestDelay: 50 * ms} // arrives after b's key there is deleted
			case l.Token != 0 && op == "acquire" && node == 2:
				// Delay the request that raises node 2's token.
				return messageFate{requestDelay: 100 * ms}
			}
			return messageFate{}
		})
		b := c.newClient(t, nil, reachOnly(1))
		go func() {
			time.Sleep(ms)
			b.Acquire(t.Context(), leaseFor("b"))
		}()
		go func() {
			time.Sleep(10 * ms)
			c[1].mu.Lock()
			c[1].lock.Delete()
			c[1].mu.Unlock()
		}()
		begun := time.Now()
		got := mustAcquire(t, a, "a")
		if took := time.Since(begun); took < 100*ms {
			t.Errorf("answered after %v, before a majority stood at its token %d", took, got.Token)
		}
		at := 0
		for _, s := range c {
			if s.lock.Counter >= got.Token {
				at++
			}
		}
		if at < 2 {
			t.Errorf("%d nodes stand at token %d, want a majority", at, got.Token)
		}
	})
}

// Tokens must keep increasing after a node has lost its counter, since the node then derives the
// token from the time.
func TestTokensIncreaseAfterNodeLosesData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(1, 1, 1)
		for _, s := range c {
			s.timeBasedTokens = true
		}
		a, b := c.newClient(t, nil, reachOnly(0, 1)), c.newClient(t, nil, reachOnly(0, 2))
		first := mustAcquire(t, a, "a")
		if err := a.Release(t.Context(), first); err != nil {
			t.Fatal(err)
		}
		c[0].wipe()
		time.Sleep(ms)
		if second := mustAcquire(t, b, "b"); second.Token <= first.Token {
			t.Errorf("token %d after %d", second.Token, first.Token)
		}
	})
}

// If a clock jump lets two clients hold the lock, the second has the larger token.
func TestTokensIncreaseOverAClockJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5, 5, 5, 0, 0)
		a, b := c.newClient(t, nil, reachOnly(0, 1, 2)), c.newClient(t, nil, reachOnly(2, 3, 4))
		first := mustAcquire(t, a, "a")
		c[2].clockAhead = time.Hour
		if second := mustAcquire(t, b, "b"); second.Token <= first.Token {
			t.Errorf("token %d after %d", second.Token, first.Token)
		}
	})
}

// The slow releases of a failed attempt must not free the lease of the next attempt.
func TestSlowReleaseDoesNotFreeTheNextAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		c[1].setHolder("other", 20*ms)
		c[2].setHolder("other", 20*ms)
		a := c.newClient(t, nil, func(_ int, op string, l backend.Lease) messageFate {
			if op == "release" && l.Owner == "a1" {
				return messageFate{requestDelay: 200 * ms}
			}
			return messageFate{requestDelay: ms}
		})
		if _, err := a.Acquire(t.Context(), leaseFor("a1")); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		time.Sleep(50 * ms)
		mustAcquire(t, a, "a2")
		time.Sleep(500 * ms)
		if _, err := c.newClient(t, nil, nil).Acquire(t.Context(), leaseFor("b")); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v for a second client, want ErrHeld", err)
		}
	})
}

// The token must be on a majority of all nodes. Agreement among most of the nodes that granted is
// not enough.
func TestTokenNeedsAMajorityOfTheConfiguredNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(9, 9, 6, 0, 0)
		a, b := c.newClient(t, nil, reachOnly(0, 1, 2)), c.newClient(t, nil, reachOnly(2, 3, 4))
		first := mustAcquire(t, a, "a")
		if err := a.Release(t.Context(), first); err != nil {
			t.Fatal(err)
		}
		second := mustAcquire(t, b, "b")
		if first.Token != 10 || second.Token != 11 {
			t.Errorf("tokens %d, then %d, want 10, then 11", first.Token, second.Token)
		}
	})
}

// A release does not overtake its acquire.
func TestReleaseDoesNotOvertakeItsAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		a := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			if node == 2 && op == "acquire" {
				return messageFate{requestDelay: 300 * ms}
			}
			return messageFate{}
		})
		got := mustAcquire(t, a, "a")
		if err := a.Release(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		time.Sleep(600 * ms)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key after the release, want none", n)
		}
	})
}

// The term counts from before the first message. Raising the token does not move the term, however
// late that happens.
func TestRaisingTheTokenDoesNotExtendTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5, 0, 7) // each node grants a different token
		q := c.newClient(t, nil, func(int, string, backend.Lease) messageFate {
			return messageFate{requestDelay: 300 * ms, replyDelay: 300 * ms}
		})
		want, begun := leaseFor("a"), time.Now()
		got, err := q.Acquire(t.Context(), want)
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(begun); took != 1200*ms {
			t.Errorf("token %d after %v, want a raised one after 1.2s", got.Token, took)
		}
		if end := got.Start.Add(got.TTL); end.After(want.Start.Add(want.TTL)) {
			t.Errorf("a term of %v from %v, want no longer than %v from %v", got.TTL, got.Start, want.TTL, want.Start)
		}
	})
}

// A repeated Acquire returns the same token as the first, even if a slow node has since granted a
// larger token.
func TestRetriedAcquireReturnsSameToken(t *testing.T) {
	for late := range 5 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(0, 0, 0, 0, 0)
			c[late].lock.Counter = 1000
			q := c.newClient(t, nil, func(node int, _ string, _ backend.Lease) messageFate {
				if node == late && c[late].lock.Counter == 1000 {
					return messageFate{requestDelay: 20 * ms}
				}
				return messageFate{requestDelay: time.Duration(node) * ms}
			})
			first := mustAcquire(t, q, "a")
			time.Sleep(100 * ms)
			if again := mustAcquire(t, q, "a"); again.Token != first.Token {
				t.Errorf("node %d late: token %d, then %d", late, first.Token, again.Token)
			}
		})
	}
}
