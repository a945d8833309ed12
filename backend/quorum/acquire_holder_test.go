package quorum_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// acquireOnFirstThreeNodes acquires a lease for the owner "a" on nodes 0 to 2 of five, and returns
// the client and the lease. route decides the fate of the client's later messages.
func acquireOnFirstThreeNodes(t *testing.T, c cluster, route func(node int) messageFate) (q backend.Backend, got backend.Lease) {
	t.Helper()
	var told atomic.Bool
	q = c.newClient(t, nil, func(node int, op string, l backend.Lease) messageFate {
		if told.Load() {
			return route(node)
		}
		return reachOnly(0, 1, 2)(node, op, l)
	})
	got = mustAcquire(t, q, "a")
	time.Sleep(time.Second) // let the lost requests time out
	told.Store(true)
	return q, got
}

// lockForRival gives the key to another owner on these servers.
func lockForRival(c cluster) {
	for _, s := range c {
		s.setHolder("other", time.Minute)
	}
}

// The holder repeats its Acquire. A minority of the nodes refuses, since a rival has the key there,
// and one more node's reply is lost. No majority has refused, so Acquire must report an unknown
// outcome and release nothing.
func TestHolderIsRefusedByAMajorityOnly(t *testing.T) {
	for name, floor := range map[string]backend.Token{"repeat": 0, "raise": 1000} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(0, 0, 0, 0, 0)
				q, got := acquireOnFirstThreeNodes(t, c, func(node int) messageFate { return messageFate{requestDelay: ms, replyLost: node == 2} })
				lockForRival(c[3:])
				again := got
				again.Token = floor
				if _, err := q.Acquire(t.Context(), again); err == nil || errors.Is(err, backend.ErrHeld) {
					t.Errorf("got %v, want an unknown outcome", err)
				}
				time.Sleep(time.Second)
				for i, s := range c[:3] {
					if s.holder() != got.Owner {
						t.Errorf("the key was taken from the holder on node %d", i)
					}
				}
				if err := q.Release(context.Background(), got); err != nil && errors.Is(err, backend.ErrLost) {
					t.Error(err)
				}
			})
		})
	}
}

func TestHolderIsRefusedByAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		q, got := acquireOnFirstThreeNodes(t, c, func(int) messageFate { return messageFate{requestDelay: ms} })
		lockForRival(c[2:])
		if _, err := q.Acquire(t.Context(), got); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
	})
}

// Nodes that grant late have larger tokens than the holder. The holder's token does not change,
// even if no majority is possible without those nodes.
func TestGrantedTokenNeverChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 7, 7)
		q, got := acquireOnFirstThreeNodes(t, c, func(node int) messageFate { return messageFate{requestDelay: ms, replyLost: node < 2} })
		if again, err := q.Acquire(t.Context(), got); err == nil && again.Token != got.Token {
			t.Errorf("token %d, then %d", got.Token, again.Token)
		}
		time.Sleep(time.Second)
		c2 := c.newClient(t, nil, nil)
		if _, err := c2.Acquire(t.Context(), leaseFor("b")); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v for another, want ErrHeld", err)
		}
	})
}

// After Acquire has refused an owner, it keeps refusing that owner while the quorum is still
// releasing what a node granted in the first attempt.
func TestRefusedOwnerStaysRefusedDuringRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		lockForRival(c[1:])
		q := c.newClient(t, nil, func(_ int, op string, _ backend.Lease) messageFate {
			if op == "release" {
				return messageFate{requestDelay: 100 * ms}
			}
			return messageFate{requestDelay: ms}
		})
		want := leaseFor("a")
		for range 3 {
			if _, err := q.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
				t.Errorf("got %v, want ErrHeld", err)
			}
			if err := q.Renew(t.Context(), want); !errors.Is(err, backend.ErrLost) {
				t.Errorf("got %v, want ErrLost", err)
			}
		}
	})
}

// newEchoNode returns a node whose Acquire returns the requested lease, with only the term and the
// token changed.
func newEchoNode() backend.Backend {
	d := backendtest.New(memory.New(nil))
	d.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		got, err := d.Inner.Acquire(ctx, want)
		want.TTL, want.Token = got.TTL, got.Token
		return want, err
	})
	return d
}

func TestReservedTokenRangeExcludesEarlierHoldersToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, err := quorum.New([]backend.Backend{newEchoNode(), newEchoNode(), newEchoNode()}, nil)
		if err != nil {
			t.Fatal(err)
		}
		held := mustAcquire(t, q, "a")
		if err := q.Release(t.Context(), leaseFor("a")); err != nil {
			t.Fatal(err)
		}
		other := mustAcquire(t, q, "b")
		if err := q.Release(t.Context(), other); err != nil {
			t.Fatal(err)
		}
		held.Owner, held.Token = "c", other.Token+100
		if got, err := q.Acquire(t.Context(), held); err != nil || got.First <= other.Token {
			t.Errorf("tokens %d to %d, %v; %d was another's", got.First, got.Token, err, other.Token)
		}
		if err := q.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// If the nodes grant a shorter term than requested, an Acquire that is repeated after that term is
// a new grant, with another token.
func TestRetryAfterShortenedTTLExpiresGetsNewToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, err := quorum.New([]backend.Backend{withTermLimit(&modelServer{}, time.Second), withTermLimit(&modelServer{}, time.Second), withTermLimit(&modelServer{}, time.Second)}, nil)
		if err != nil {
			t.Fatal(err)
		}
		want := leaseFor("a")
		first, err := q.Acquire(t.Context(), want)
		if err != nil || first.TTL != time.Second {
			t.Fatalf("got %v for %v", err, first.TTL)
		}
		time.Sleep(2 * time.Second)
		if second, err := q.Acquire(t.Context(), want); err != nil || second.Token <= first.Token {
			t.Errorf("got %v and token %d after %d", err, second.Token, first.Token)
		}
	})
}

// The holder renews so late that the quorum has already forgotten it, but before the lease has
// expired on the servers. The quorum must treat it as the holder again.
func TestHolderWhoRenewedLateIsRefusedByAMajorityOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		lockForRival(c[2:])
		var renewed atomic.Bool
		q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			if op == "acquire" && !renewed.Load() {
				return messageFate{requestDelay: 100 * ms}
			}
			return messageFate{requestDelay: ms, requestLost: node == 1 && renewed.Load()}
		})
		got := mustAcquire(t, q, "a")
		time.Sleep(time.Until(got.Start.Add(got.TTL)))
		if n := q.Remembered(); n != 0 {
			t.Fatalf("%d things are remembered", n)
		}
		got.Start = time.Now()
		if err := q.Renew(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * ms)
		renewed.Store(true)
		got.Token += 16
		if _, err := q.Acquire(t.Context(), got); err == nil || errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
		if c[0].holder() != got.Owner {
			t.Error("the key was taken from the holder")
		}
	})
}
