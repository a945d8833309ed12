package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

var nightlyHolder = backend.Holder{Label: "nightly"}

func parkFor(q *quorum.Backend, held backend.Lease, d time.Duration) error {
	held.Start = time.Now()
	return q.Park(context.Background(), held, d, nightlyHolder)
}

// mustPark acquires a key and parks it for a day.
func mustPark(t *testing.T, q *quorum.Backend, want backend.Lease) backend.Lease {
	t.Helper()
	held, err := q.Acquire(t.Context(), want)
	if err == nil {
		err = parkFor(q, held, 24*time.Hour)
	}
	if err != nil {
		t.Fatal(err)
	}
	return held
}

func wantParked(t *testing.T, nodes []*remoteNode, held backend.Lease) {
	t.Helper()
	for i, n := range nodes {
		if seen := n.stateOf(held.Key); !seen.Parked || seen.Token != held.Token {
			t.Fatalf("node %d: got %+v, want it parked with token %d", i, seen, held.Token)
		}
	}
}

// createLeftoverPark leaves a stale parked lease on the node with index missed, and returns the
// lease. It parks the key, releases it while that node is down, and closes the quorum.
func createLeftoverPark(t *testing.T, nodes []*remoteNode, missed int, want backend.Lease) backend.Lease {
	t.Helper()
	q := quorumOf(t, nodes...)
	held := mustPark(t, q, want)
	nodes[missed].setDown(true)
	if err := errors.Join(q.Release(t.Context(), held), q.Close(t.Context())); err != nil {
		t.Fatal(err)
	}
	nodes[missed].setDown(false)
	time.Sleep(time.Minute)
	return held
}

// forceSetAside takes a node down until the quorum sets it aside. It then brings the node back,
// without the quorum noticing.
func forceSetAside(t *testing.T, q *quorum.Backend, node *remoteNode, held backend.Lease) {
	t.Helper()
	node.setDown(true)
	for range 5 {
		if err := q.Renew(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
	}
	node.setDown(false)
}

// The process may exit as soon as Park returns. So Park must have reached all nodes by then, even
// if the lease was only just granted and one node is slow.
func TestParkHasReachedAllNodesWhenItReturns(t *testing.T) {
	for slow := range 5 {
		synctest.Test(t, func(t *testing.T) {
			nodes := newRemoteNodes(5)
			nodes[slow].setDelay(30 * ms)
			q := quorumOf(t, nodes...)
			held := mustPark(t, q, leaseFor("a"))
			wantParked(t, nodes, held)

			time.Sleep(time.Hour)
			nodes[0].restartEmpty()
			nodes[1].setDown(true)
			other := quorumOf(t, nodes...)
			if _, err := other.Acquire(t.Context(), leaseFor("b")); !errors.Is(err, backend.ErrHeld) {
				t.Errorf("Acquire: got %v, want ErrHeld", err)
			}
			seen, err := other.Inspect(t.Context(), "k")
			if err != nil || !seen.Parked || seen.Token != held.Token || seen.Left.Round(time.Hour) != 23*time.Hour || seen.Holder == nil || *seen.Holder != nightlyHolder {
				t.Errorf("Inspect: got %+v, %v", seen, err)
			}
		})
	}
}

func TestParkWaitsForAFrozenNodeOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		nodes[1].freeze()
		q, begun := quorumOf(t, nodes...), time.Now()
		for i := range 10 {
			want := leaseFor(fmt.Sprint(i))
			want.Key = want.Owner
			mustPark(t, q, want)
			time.Sleep(ms)
		}
		if took := time.Since(begun); took > 150*ms {
			t.Errorf("ten parks took %v, want about an eighth of NodeTimeout", took)
		}
	})
}

func TestParkNeedsAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
		nodes[0].setDown(true)
		nodes[1].restartEmpty()
		if err := parkFor(q, held, time.Hour); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		synctest.Wait()
		wantFree(t, nodes[1:2], "k")
	})
}

func TestRepeatedParkOutlastsARollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		held := mustPark(t, q, leaseFor("a"))
		for _, n := range nodes {
			time.Sleep(time.Hour)
			n.restartEmpty()
			if err := parkFor(q, held, 2*time.Hour); err != nil {
				t.Fatal(err)
			}
			wantParked(t, nodes, held)
		}
		time.Sleep(2 * time.Hour)
		if next := mustAcquire(t, q, "b"); next.Token <= held.Token {
			t.Errorf("got token %d after %d", next.Token, held.Token)
		}
	})
}

func TestLostParkLeavesNoLeftover(t *testing.T) {
	for _, repeated := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes := newRemoteNodes(3)
			q := quorumOf(t, nodes...)
			held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
			if repeated {
				if err := parkFor(q, held, time.Hour); err != nil {
					t.Fatal(err)
				}
			}
			nodes[0].restartEmpty()
			nodes[1].restartEmpty()
			if err := parkFor(q, held, time.Hour); !errors.Is(err, backend.ErrLost) {
				t.Errorf("got %v, want ErrLost", err)
			}
			time.Sleep(10 * ms)
			if kept := nodes[2].stateOf("k").Held; kept != repeated {
				t.Errorf("repeated: %v, and the last node is kept for an importer: %v", repeated, kept)
			}
			time.Sleep(time.Second)
			wantFree(t, nodes, "k")
		})
	}
}

// When a parked lease is lost, the quorum releases it after a delay. That release must not free a
// new lease that the same owner has acquired meanwhile.
func TestOwnerOfALostParkKeepsItsNextGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		held := mustPark(t, q, leaseFor("a"))
		nodes[0].restartEmpty()
		nodes[1].restartEmpty()
		if err := parkFor(q, held, time.Hour); !errors.Is(err, backend.ErrLost) {
			t.Fatalf("Park: got %v, want ErrLost", err)
		}
		again, err := q.Acquire(t.Context(), leaseFor("a"))
		if err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Until(again.Until()) - ms)
		if _, err := quorumOf(t, nodes...).Acquire(t.Context(), leaseFor("b")); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("a rival's Acquire: got %v, want ErrHeld", err)
		}
		if err := q.Release(t.Context(), again); err != nil {
			t.Errorf("Release: %v", err)
		}
		synctest.Wait()
		wantFree(t, nodes, "k")
	})
}

func TestEndingAParkReachesSlowAndSetAsideNodes(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *quorum.Backend, backend.Lease) error{
		"Release": func(t *testing.T, q *quorum.Backend, held backend.Lease) error { return q.Release(t.Context(), held) },
		"Revoke": func(t *testing.T, q *quorum.Backend, held backend.Lease) error {
			_, err := q.Revoke(t.Context(), held.Key, held.Token)
			return err
		},
		"Transfer": func(t *testing.T, q *quorum.Backend, held backend.Lease) error {
			_, err := q.Transfer(t.Context(), held, leaseFor("importer"))
			return errors.Join(err, q.Close(t.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newRemoteNodes(5)
				q := quorumOf(t, nodes...)
				held := mustPark(t, q, leaseFor("a"))
				forceSetAside(t, q, nodes[0], held)
				nodes[1].setDelay(30 * ms)
				if err := end(t, q, held); err != nil {
					t.Fatal(err)
				}
				for i, n := range nodes {
					if n.stateOf("k").Parked {
						t.Errorf("node %d has a leftover", i)
					}
				}
			})
		})
	}
}

func TestMissedReleaseOfParkedLeaseIsRetriedBeyondTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		held := mustPark(t, q, leaseFor("a"))
		time.Sleep(time.Hour)
		q.Remembered() // called to drop expired state
		nodes[2].setDown(true)
		if err := q.Release(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute)
		nodes[2].setDown(false)
		time.Sleep(2 * time.Second)
		wantFree(t, nodes, "k")
	})
}

func TestLeftoverIsSeenAndRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		held := createLeftoverPark(t, nodes, 2, leaseFor("a"))
		nodes[2].setDelay(40 * ms)
		q := quorumOf(t, nodes...)
		seen, err := q.Inspect(t.Context(), "k")
		if err != nil || seen.Held || seen.Parked || seen.Leftovers != 1 || seen.Token != held.Token || seen.Holder == nil || *seen.Holder != nightlyHolder {
			t.Fatalf("got %+v, %v; want one leftover of token %d", seen, err, held.Token)
		}
		next := mustAcquire(t, q, "b")
		if _, err := q.Revoke(t.Context(), "k", seen.Token); err != nil {
			t.Errorf("Revoke: %v", err)
		}
		if nodes[2].stateOf("k").Parked {
			t.Error("the leftover is still there")
		}
		if err := q.Renew(t.Context(), next); err != nil {
			t.Errorf("the next holder was hit: %v", err)
		}
		if _, err := q.Revoke(t.Context(), "k", seen.Token); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Revoke without a leftover: got %v, want ErrLost", err)
		}
	})
}

func TestInspectWaitsForAFrozenNodeOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		createLeftoverPark(t, nodes, 2, leaseFor("a"))
		nodes[2].freeze()
		q, begun := quorumOf(t, nodes...), time.Now()
		for range 10 {
			if seen, err := q.Inspect(t.Context(), "k"); err != nil || seen.Held {
				t.Fatalf("got %+v, %v", seen, err)
			}
		}
		if took := time.Since(begun); took > 125*ms {
			t.Errorf("ten calls took %v, want an eighth of NodeTimeout", took)
		}
		nodes[2].thaw()
		synctest.Wait()
		nodes[2].setDelay(ms)
		if seen, err := q.Inspect(t.Context(), "k"); err != nil || seen.Leftovers != 1 {
			t.Errorf("after the thaw: got %+v, %v; want a leftover", seen, err)
		}
	})
}

func TestLeftoverParkPlusFailedNodeReturnsErrUnavailable(t *testing.T) {
	for name, harm := range map[string]func(*remoteNode){"down": func(r *remoteNode) { r.setDown(true) }, "frozen": (*remoteNode).freeze} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newRemoteNodes(3)
				held := createLeftoverPark(t, nodes, 0, leaseFor("a"))
				harm(nodes[2])
				q, want := quorumOf(t, nodes...), leaseFor("b")
				names := fmt.Sprintf("with token %d", held.Token)
				for _, want := range []backend.Lease{want, want, leaseFor("rival")} {
					_, err := q.Acquire(t.Context(), want)
					if errors.Is(err, backend.ErrHeld) || !errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), names) {
						t.Fatalf("%s: got %v, want ErrUnavailable %s", want.Owner, err, names)
					}
				}
				if err := q.Release(t.Context(), leaseFor("rival")); err != nil {
					t.Fatal(err)
				}
				if _, err := q.Inspect(t.Context(), "k"); err == nil || !strings.Contains(err.Error(), names) {
					t.Errorf("Inspect: got %v, want an error %s", err, names)
				}
				nodes[2].setDown(false)
				nodes[2].thaw()
				time.Sleep(2 * time.Second)
				// This call pings the node, and shows that it is back.
				mustAcquireOnAllNodes(t, q, leaseOnKey("other"))
				if _, err := q.Acquire(t.Context(), want); err != nil {
					t.Errorf("the same call when the node is back: %v", err)
				}
			})
		})
	}
}

// A key is blocked by a stale park on one node while another node is down. Revoke must remove the
// stale park but not report success. For all it knows, the node that is down has the hold too, and
// a request in flight is about to give the hold to the third node.
func TestLeftoverIsRevokedWhileANodeIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		held := createLeftoverPark(t, nodes, 0, leaseFor("a"))
		nodes[2].setDown(true)
		q := quorumOf(t, nodes...)
		if _, err := q.Revoke(t.Context(), "k", held.Token); err == nil || backend.IsDefinite(err) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
		time.Sleep(held.TTL + ms)
		mustAcquire(t, q, "b")
	})
}

// A lease with a long term on a minority is not a leftover, since its holder may also have the key
// on the node that is down.
func TestLongTTLOnMinorityIsNotALeftoverPark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		long := leaseFor("a")
		long.TTL = time.Hour
		mustAcquireOnAllNodes(t, quorumOf(t, nodes...), long)
		nodes[1].restartEmpty()
		nodes[2].setDown(true)
		if _, err := quorumOf(t, nodes...).Acquire(t.Context(), leaseFor("b")); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
	})
}

// Leftovers of two parks block the key although all nodes are healthy.
func TestLeftoversOfTwoParksBlockTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		createLeftoverPark(t, nodes, 0, leaseFor("a"))
		q := quorumOf(t, nodes...)
		mustPark(t, q, leaseFor("b"))
		nodes[1].restartEmpty()
		time.Sleep(time.Minute)
		want := leaseFor("c")
		_, err := q.Acquire(t.Context(), want)
		if errors.Is(err, backend.ErrHeld) || backend.UnavailableFor(err) < 23*time.Hour {
			t.Fatalf("got %v, want an outage of nearly a day", err)
		}
		if err := q.Release(t.Context(), want); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for n := 2; n > 0; n-- {
			seen, err := q.Inspect(t.Context(), "k")
			if err != nil || seen.Leftovers != n {
				t.Fatalf("got %+v, %v; want %d leftovers", seen, err, n)
			}
			if _, err := q.Revoke(t.Context(), "k", seen.Token); err != nil {
				t.Fatal(err)
			}
		}
		wantFree(t, nodes, "k")
	})
}

// parkUnsupportedNode is a node that has a Park method, which returns errors.ErrUnsupported.
type parkUnsupportedNode struct{ *remoteNode }

func (parkUnsupportedNode) Park(context.Context, backend.Lease, time.Duration, backend.Holder) error {
	return errors.ErrUnsupported
}

func TestParkNeedsNodeSupport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(2)
		q := quorumOf[backend.Backend](t, nodes[0], nodes[1], newServer(0))
		if err := parkFor(q, mustAcquireOnAllNodes(t, q, leaseFor("a")), time.Hour); !errors.Is(err, errors.ErrUnsupported) || nodes[0].stateOf("k").Parked {
			t.Errorf("one node is no Parker: got %v, want ErrUnsupported and no change", err)
		}

		nodes = newRemoteNodes(3)
		q, err := quorum.New([]backend.Backend{parkUnsupportedNode{nodes[0]}, parkUnsupportedNode{nodes[1]}, parkUnsupportedNode{nodes[2]}}, &quorum.Options{
			OnNode: func(s backend.NodeState) { t.Errorf("a healthy node was reported: %+v", s) },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close(t.Context())
		held := mustAcquireOnAllNodes(t, q, leaseFor("a"))
		for range 5 {
			if err := parkFor(q, held, time.Hour); !errors.Is(err, errors.ErrUnsupported) || errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("got %v, want ErrUnsupported", err)
			}
			synctest.Wait()
		}
	})
}

// quarantinedNode is a node whose Acquire stores the lease, as a Redis server does, but returns a
// quarantine error, so that the grant does not count.
type quarantinedNode struct{ *memory.Backend }

func (r *quarantinedNode) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	_, _ = r.Backend.Acquire(ctx, want)
	return backend.Lease{}, errRecovering
}

func TestParkReachesAQuarantinedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		late := &quarantinedNode{memory.New(nil)}
		q, err := quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), late}, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close(t.Context())
		held := mustAcquire(t, q, "nightly")
		time.Sleep(10 * ms)
		synctest.Wait()
		late.Backend = memory.New(nil) // it restarts without its data
		if err := parkFor(q, held, time.Hour); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if seen, _ := late.Inspect(t.Context(), held.Key); !seen.Parked {
			t.Errorf("got %+v, want it parked", seen)
		}
	})
}

// parkBesideALargerToken parks a lease, and waits until its validity is over. Node 0 has granted it
// with a larger token, too late to count.
func parkBesideALargerToken(t *testing.T, nodes []*remoteNode) (*quorum.Backend, backend.Lease) {
	t.Helper()
	ahead := leaseFor("a")
	ahead.Token = backend.MaxToken / 2
	earlier, err := nodes[0].Acquire(t.Context(), ahead)
	if err := errors.Join(err, nodes[0].Release(t.Context(), earlier)); err != nil {
		t.Fatal(err)
	}
	nodes[0].setDelay(10 * ms)
	q := quorumOf(t, nodes...)
	held := mustPark(t, q, leaseFor("b"))

	time.Sleep(time.Hour)
	nodes[0].setDelay(0)
	held.Start = time.Now()
	return q, held
}

// The owner gets its key although a node is down, and so no majority can confirm the old token.
func TestParkedLeaseGetsALargerTokenIfTheMajorityNeedsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q, held := parkBesideALargerToken(t, nodes)
		nodes[1].setDown(true)
		if got, err := q.Acquire(t.Context(), held); err != nil || got.Token <= held.Token {
			t.Errorf("Acquire by the owner: token %d, %v; want more than %d", got.Token, err, held.Token)
		}
	})
}

// The node with the larger token is the first to answer the owner's second Acquire. That Acquire
// must still return the parked lease's original token.
func TestParkedLeaseKeepsItsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q, held := parkBesideALargerToken(t, nodes)
		nodes[1].setDelay(10 * ms)
		if got, err := q.Acquire(t.Context(), held); err != nil || got.Token != held.Token {
			t.Errorf("Acquire by the owner: token %d, %v; want %d as before", got.Token, err, held.Token)
		}
	})
}

func TestOwnerOfARevokedParkGetsANewToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := quorumOf(t, newRemoteNodes(3)...)
		held := mustPark(t, q, leaseFor("a"))
		if _, err := q.Revoke(t.Context(), held.Key, held.Token); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if got, err := q.Acquire(t.Context(), leaseFor("a")); err != nil || got.Token <= held.Token {
			t.Errorf("Acquire by the owner: token %d, %v; want more than %d", got.Token, err, held.Token)
		}
	})
}
