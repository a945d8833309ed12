package quorum_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// revokeFailingNode is a node whose Revoke can be made to fail, as if operators could not reach it.
type revokeFailingNode struct {
	*memory.Backend
	failing bool
}

func (c *revokeFailingNode) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	if c.failing {
		return 0, errors.New("connection refused")
	}
	return c.Backend.Revoke(ctx, key, token)
}

func TestRevokeNeedsAMajority(t *testing.T) {
	for off, c := range []struct {
		revoked, unknown bool
	}{
		{revoked: true, unknown: false},
		{revoked: true, unknown: false},
		{revoked: false, unknown: true},
		{revoked: false, unknown: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			nodes := []*revokeFailingNode{{memory.New(nil), off > 0}, {memory.New(nil), off > 1}, {memory.New(nil), off > 2}}
			q := quorumOf(t, nodes...)
			want := leaseFor("a")
			held, err := q.Acquire(t.Context(), want)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(want.TTL / 4) // all nodes have it by now
			left, err := q.Revoke(t.Context(), held.Key, held.Token)
			_, unknown := errors.AsType[*backend.QuorumError](err)
			if unknown != c.unknown || errors.Is(err, backend.ErrLost) || !unknown && left != want.TTL*3/4 {
				t.Errorf("%d of 3 nodes can't be reached: %v, %v", off, left, err)
			}
			held.Start = time.Now()
			if err := q.Renew(t.Context(), held); errors.Is(err, backend.ErrLost) != c.revoked {
				t.Errorf("%d of 3 nodes can't be reached: Renew: %v, want ErrLost: %v", off, err, c.revoked)
			}
			if !c.revoked {
				for _, n := range nodes {
					n.failing = false
				}
				// A second Revoke finishes the work.
				if left, err = q.Revoke(t.Context(), held.Key, held.Token); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(left - time.Millisecond)
			if _, err := q.Acquire(t.Context(), leaseFor("b")); !errors.Is(err, backend.ErrHeld) {
				t.Errorf("another has the key before the revoked term is over: %v", err)
			}
			time.Sleep(time.Millisecond)
			next, err := q.Acquire(t.Context(), leaseFor("c"))
			if err != nil {
				t.Fatalf("nobody gets the key after the revoked term: %v", err)
			}
			if _, err := q.Revoke(t.Context(), held.Key, held.Token); !errors.Is(err, backend.ErrLost) {
				t.Errorf("Revoke of a hold that is over: %v, want ErrLost", err)
			}
			if err := q.Release(t.Context(), next); err != nil {
				t.Error(err)
			}
		})
	}
}

// The holder repairs a node that lacked the key, while the hold is revoked on the other nodes. The
// repair gives the holder no majority, then or later.
func TestRepairDoesNotUndoARevoke(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []*memory.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}
		late := func(op string, _ backend.Lease) (f messageFate) {
			if op == "acquire" {
				f.requestDelay = 300 * time.Millisecond
			}
			return f
		}
		holder := quorumOf[backend.Backend](t, nodes[0], nodes[1], newLink(t, nodes[2], late))
		operator := quorumOf(t, nodes...)
		dead := leaseFor("dead client")
		dead.TTL = 400 * time.Millisecond
		if _, err := nodes[2].Acquire(t.Context(), dead); err != nil {
			t.Fatal(err)
		}
		held, err := holder.Acquire(t.Context(), leaseFor("a"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(dead.TTL)
		held.Start = time.Now()
		if err := holder.Renew(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // the repair is on its way
		left, err := operator.Revoke(t.Context(), held.Key, held.Token)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(350 * time.Millisecond)
		if seen, err := nodes[2].Inspect(t.Context(), held.Key); err != nil || !seen.Held || seen.Revoked {
			t.Fatalf("the schedule was not played: %+v, %v", seen, err)
		}
		if err := holder.Renew(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Renew: %v, want ErrLost", err)
		}
		time.Sleep(left - 350*time.Millisecond)
		if _, err := holder.Acquire(t.Context(), held); err == nil {
			t.Error("the old holder has the key again")
		}
		if _, err := operator.Acquire(t.Context(), leaseFor("b")); err != nil {
			t.Errorf("nobody gets the key after the revoked term: %v", err)
		}
	})
}

// Revoke returns the longest term, whichever node has it and whenever that node answers.
func TestRevokeReturnsTheLongestTerm(t *testing.T) {
	for longest := range 3 {
		for _, delay := range []time.Duration{0, 2 * ms} {
			synctest.Test(t, func(t *testing.T) {
				nodes := newRemoteNodes(3)
				q := quorumOf(t, nodes...)
				held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
				held.TTL = time.Minute
				if err := nodes[longest].Renew(t.Context(), held); err != nil {
					t.Fatal(err)
				}
				for _, n := range nodes {
					n.setDelay(ms)
				}
				nodes[longest].setDelay(delay)
				if left, err := q.Revoke(t.Context(), held.Key, held.Token); err != nil || left < time.Minute-10*ms {
					t.Errorf("node %d has a minute left and answers after %v: got %v, %v", longest, delay, left, err)
				}
			})
		}
	}
}

func TestInspectShowsARevokedKey(t *testing.T) {
	for missed := range 3 {
		synctest.Test(t, func(t *testing.T) {
			nodes := newRemoteNodes(3)
			q := quorumOf(t, nodes...)
			held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
			if err := q.Describe(t.Context(), held, backend.Holder{Host: "web-3"}); err != nil {
				t.Fatal(err)
			}
			other := nodes[(missed+1)%3]
			if _, err := other.Revoke(t.Context(), held.Key, held.Token); err != nil {
				t.Fatal(err)
			}
			nodes[(missed+2)%3].setDelay(ms) // the first two answers disagree
			if seen, err := q.Inspect(t.Context(), held.Key); err != nil || !seen.Held || seen.Revoked {
				t.Errorf("revoked on a minority: got %+v, %v; want it held", seen, err)
			}
			nodes[missed].setDown(true)
			if _, err := q.Revoke(t.Context(), held.Key, held.Token); err != nil {
				t.Fatal(err)
			}
			nodes[missed].setDown(false)
			seen, err := q.Inspect(t.Context(), held.Key)
			if err != nil || !seen.Held || !seen.Revoked || seen.Token != held.Token || seen.Holder != nil {
				t.Errorf("revoked on a majority: got %+v, %v; want it revoked", seen, err)
			}
		})
	}
}
