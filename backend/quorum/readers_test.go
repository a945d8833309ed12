package quorum_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

func readerLease(owner string) backend.Lease {
	l := leaseFor(owner)
	l.Reader = true
	return l
}

// acquireReaderOnAllNodes acquires a reader's lease on three nodes, which grant the tokens base+30,
// base+20 and base+10.
func acquireReaderOnAllNodes(t *testing.T) (nodes []*remoteNode, q *quorum.Backend, held backend.Lease, base backend.Token) {
	nodes, base = newRemoteNodes(3), 1<<52
	for i, n := range nodes {
		earlier := leaseFor("earlier")
		earlier.Token = base + backend.Token(29-10*i)
		got, err := n.Acquire(t.Context(), earlier)
		if err = errors.Join(err, n.Release(t.Context(), got)); err != nil {
			t.Fatal(err)
		}
	}
	// Delay node 1, so that the nodes with the largest and the smallest token form the majority.
	nodes[1].setDelay(5 * ms)
	defer nodes[1].setDelay(0)
	q = quorumOf(t, nodes...)
	if held = mustAcquireOnAllNodes(t, q, readerLease("a")); !held.Shared {
		t.Fatalf("the lease is not shared: %+v", held)
	}
	return nodes, q, held, base
}

func TestWriterTokenExceedsReaderTokenWhenNodesDisagree(t *testing.T) {
	for down := range 3 {
		synctest.Test(t, func(t *testing.T) {
			nodes, q, held, base := acquireReaderOnAllNodes(t)
			if got := nodes[2].stateOf("k").Token; got != base+10 {
				t.Errorf("a node was raised to %d", got-base)
			}
			if again, err := q.Acquire(t.Context(), readerLease("a")); err != nil || again.Token != held.Token || !again.Shared {
				t.Errorf("repeated: got %+v, %v; want token %d", again, err, held.Token)
			}
			if _, err := q.Acquire(t.Context(), leaseFor("early")); !errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrSplit) {
				t.Errorf("a writer beside the reader: got %v, want ErrHeld and no split vote", err)
			}
			// Let the reader's lease expire, so that the nodes don't learn its token from a release
			// or a renewal.
			time.Sleep(held.TTL + time.Second)
			nodes[down].setDown(true)
			if got, err := q.Acquire(t.Context(), leaseFor("w")); err != nil || got.Token <= held.Token {
				t.Errorf("without node %d: the writer has %d, %v, after the reader's %d", down, got.Token-base, err, held.Token-base)
			}
		})
	}
}

func TestRevokeEndsReadersWhoseNodesDisagree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, q, a, base := acquireReaderOnAllNodes(t)
		b := mustAcquireOnAllNodes(t, q, readerLease("b"))
		seen, err := q.Inspect(t.Context(), "k")
		if err != nil || !seen.Held || seen.Readers != 2 || seen.Token == 0 {
			t.Fatalf("Inspect: got %+v, %v; want two readers and a token", seen, err)
		}
		if _, err := q.Revoke(t.Context(), "k", base+5); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Revoke of another token: got %v, want ErrLost", err)
		}
		nodes[0].setDown(true)
		if _, err := q.Revoke(t.Context(), "k", base+30); err == nil || backend.IsDefinite(err) {
			t.Errorf("Revoke of a token that only a dead node has: got %v, want an unknown outcome", err)
		}
		nodes[0].setDown(false)
		for range 2 {
			if left, err := q.Revoke(t.Context(), "k", seen.Token); err != nil || left < time.Until(b.Until()) {
				t.Fatalf("Revoke: got %v, %v", left, err)
			}
		}
		for _, l := range []backend.Lease{a, b} {
			if err := q.Renew(t.Context(), l); !errors.Is(err, backend.ErrLost) {
				t.Errorf("Renew of %s: got %v, want ErrLost", l.Owner, err)
			}
		}
	})
}

// nodesAfterMissedWriter returns three nodes, and the token of a writer that held the key while the
// first node was down. That node's next grant will have the same token.
func nodesAfterMissedWriter(t *testing.T) (nodes []*remoteNode, last backend.Token) {
	nodes = newRemoteNodes(3)
	nodes[0].setDown(true)
	q := quorumOf(t, nodes...)
	writer := mustAcquireOnAllNodes(t, q, leaseFor("w"))
	if err := q.Release(t.Context(), writer); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	nodes[0].setDown(false)
	return nodes, writer.Token
}

func TestRevokeOfTheLastWriterSparesLaterReaders(t *testing.T) {
	for _, oneIsDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes, last := nodesAfterMissedWriter(t)
			nodes[2].setDelay(ms) // make the first node part of each majority
			nodes[2].setDown(oneIsDown)
			q := quorumOf(t, nodes...)
			held := mustAcquireOnAllNodes(t, q, readerLease("a"))
			if got := nodes[0].stateOf("k").Token; got != last {
				t.Fatalf("the first node's readers have token %d, want the writer's %d", got, last)
			}

			if _, err := q.Revoke(t.Context(), "k", last); err == nil || backend.IsDefinite(err) == oneIsDown {
				t.Errorf("a node is down: %v; got %v, want ErrLost, or with that an unknown outcome", oneIsDown, err)
			}
			for i, n := range nodes {
				if n.stateOf("k").Revoked {
					t.Errorf("node %d has revoked the reader", i)
				}
			}

			seen, err := q.Inspect(t.Context(), "k")
			if err != nil || seen.Token <= last {
				t.Fatalf("Inspect: got %+v, %v; want a token above %d", seen, err, last)
			}
			if _, err := q.Revoke(t.Context(), "k", seen.Token); err != nil {
				t.Errorf("Revoke with the token of Inspect: %v", err)
			}
			if err := q.Renew(t.Context(), held); !errors.Is(err, backend.ErrLost) {
				t.Errorf("Renew after that: got %v, want ErrLost", err)
			}
		})
	}
}

func TestRevokeSparesAReaderThatArrivesAfterItsInspection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, last := nodesAfterMissedWriter(t)
		q := quorumOf(t, nodes...)
		nodes[0].setDelay(2 * ms)
		go func() {
			time.Sleep(ms)
			if _, err := q.Acquire(t.Context(), readerLease("a")); err != nil {
				t.Error(err)
			}
		}()
		if _, err := q.Revoke(t.Context(), "k", last); !errors.Is(err, backend.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		time.Sleep(10 * ms)
		if seen := nodes[0].stateOf("k"); seen.Token != last || seen.Revoked {
			t.Errorf("the first node has %+v, want a live reader with token %d", seen, last)
		}
	})
}

func TestFailedReaderReleasesOnlyItsOwnShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		for i, l := range []backend.Lease{leaseFor("w"), leaseFor("w"), readerLease("other")} {
			if _, err := nodes[i].Acquire(t.Context(), l); err != nil {
				t.Fatal(err)
			}
			// Delay the first two nodes, so that the last node's grant arrives before their
			// refusals.
			nodes[i].setDelay(time.Duration(2-i) * 5 * ms)
		}
		if _, err := quorumOf(t, nodes...).Acquire(t.Context(), readerLease("a")); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		time.Sleep(100 * ms)
		if got := nodes[2].stateOf("k").Readers; got != 1 {
			t.Errorf("the last node has %d readers, want only the other one", got)
		}
	})
}

// exclusiveOnlyNode is a node that ignores Lease.Reader, and records the floors that it gets.
type exclusiveOnlyNode struct {
	*remoteNode
	floors []backend.Token
}

func (u *exclusiveOnlyNode) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	u.withLock(func() { u.floors = append(u.floors, want.Token) })
	want.Reader = false
	return u.remoteNode.Acquire(ctx, want)
}

func TestReaderIsSharedOnlyIfANodeShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		first := &exclusiveOnlyNode{remoteNode: nodes[0]}
		mixed := quorumOf[backend.Backend](t, first, nodes[1], nodes[2])
		for _, owner := range []string{"a", "b"} {
			if held := mustAcquireOnAllNodes(t, mixed, readerLease(owner)); !held.Shared {
				t.Errorf("reader %s of a mixed quorum is not told that it shares", owner)
			}
		}

		first = &exclusiveOnlyNode{remoteNode: newRemoteNodes(1)[0]}
		want := readerLease("c")
		want.Token = 1 << 52
		if held := mustAcquireOnAllNodes(t, quorumOf(t, first), want); held.Shared || held.Token != want.Token {
			t.Errorf("got %+v, want an exclusive lease at the floor", held)
		}
		if first.floors[0] != 0 {
			t.Error("a new reader came with a token, which is the sign of a repair")
		}
	})
}

func TestTwinsReturnsReaderOwnersOnOtherNodes(t *testing.T) {
	for owner, want := range map[string][]string{
		"x/reader/1/3":            {"x/reader/0/3", "x/reader/2/3"},
		"x/reader/0/1/reader/0/2": {"x/reader/0/1/reader/1/2"},
		"x/1":                     nil,
		"x/reader/3/3":            nil,
		"x/reader/-1/3":           nil,
		"x/reader/0/99999999":     nil,
	} {
		if got := quorum.Twins(owner); !slices.Equal(got, want) {
			t.Errorf("Twins(%q) = %q, want %q", owner, got, want)
		}
	}
}

func TestRevokeAcceptsReaderToken(t *testing.T) {
	for _, oneIsDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes, _, held, _ := acquireReaderOnAllNodes(t)
			nodes[1].setDown(oneIsDown)
			other := quorumOf(t, nodes...)
			if _, err := other.Revoke(t.Context(), "k", held.Token); err != nil {
				t.Errorf("a node is down: %v; Revoke: %v", oneIsDown, err)
			}
			if seen, err := other.Inspect(t.Context(), "k"); err != nil || !seen.Revoked {
				t.Errorf("a node is down: %v; got %+v, %v, want revoked readers", oneIsDown, seen, err)
			}
		})
	}
}
