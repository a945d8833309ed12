package quorum_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// identifiedMemory is a memory backend that implements Identifier, so the quorum adds the node's
// index to each owner.
type identifiedMemory struct {
	*memory.Backend
	id string
}

func (k identifiedMemory) Identity(context.Context) (string, error) { return k.id, nil }

// transferFailingNode is a node that Transfer can't reach.
type transferFailingNode struct{ identifiedMemory }

func (m transferFailingNode) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if to.Key != "" {
		return backend.Lease{}, errors.New("connection refused")
	}
	return m.identifiedMemory.Transfer(ctx, from, to)
}

func TestAQuorumCanTransferIfAllNodesCan(t *testing.T) {
	m := memory.New(nil)
	if q := quorumOf[backend.Backend](t, m, memory.New(nil), &modelServer{}); backend.Resolve(q).CanTransfer() {
		t.Error("one node can't, and the quorum can")
	}
	if q := quorumOf(t, m, memory.New(nil)); !backend.Resolve(q).CanTransfer() {
		t.Error("all nodes can, and the quorum can't")
	}
}

// Transfer must succeed even if the receiving process lists the nodes in another order, and can't
// reach one of them.
func TestTransferWorksWithNodesInAnotherOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []identifiedMemory{{memory.New(nil), "a"}, {memory.New(&memory.Options{After: 40}), "b"}, {memory.New(nil), "c"}}
		giver := quorumOf(t, nodes...)
		held, err := giver.Acquire(t.Context(), leaseFor("giver"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		slices.Reverse(nodes)
		importer := quorumOf[backend.Backend](t, nodes[0], nodes[1], transferFailingNode{nodes[2]})
		got, err := importer.Transfer(t.Context(), held, leaseFor("importer"))
		if err != nil || got.Token <= held.Token {
			t.Fatalf("token %d after %d, %v", got.Token, held.Token, err)
		}
		if err := giver.Renew(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Renew by the giver: %v, want ErrLost", err)
		}
		if err := errors.Join(importer.Renew(t.Context(), got), importer.Release(t.Context(), got)); err != nil {
			t.Error(err)
		}
		next, err := giver.Acquire(t.Context(), leaseFor("next"))
		if err != nil || next.Token <= got.Token {
			t.Errorf("the next has token %d after %d, %v", next.Token, got.Token, err)
		}
	})
}

// The old holder's quorum is repairing a node that lacked the key. The node's grant comes too late,
// so that quorum undoes it with a release. That release must not affect the new holder.
func TestLateRepairDoesNotFreeATransferredKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []*memory.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}
		begun, ttl := time.Now(), 400*time.Millisecond
		want := func(owner string) backend.Lease {
			l := leaseFor(owner)
			l.TTL = ttl
			return l
		}
		dead := want("dead client")
		dead.TTL = 100 * time.Millisecond
		if _, err := nodes[2].Acquire(t.Context(), dead); err != nil {
			t.Fatal(err)
		}
		slow := newLink(t, nodes[2], func(op string, _ backend.Lease) (f messageFate) {
			if op == "acquire" && time.Since(begun) > dead.TTL {
				f.replyDelay = 600 * time.Millisecond
			}
			return f
		})
		giver, importer, other := quorumOf[backend.Backend](t, nodes[0], nodes[1], slow), quorumOf(t, nodes...), quorumOf(t, nodes...)
		held, err := giver.Acquire(t.Context(), want("giver"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(130 * time.Millisecond)
		held.Start = time.Now()
		if err := giver.Renew(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
		got, err := importer.Transfer(t.Context(), held, want("importer"))
		if err != nil {
			t.Fatal(err)
		}
		for range 10 {
			time.Sleep(100 * time.Millisecond)
			got.Start = time.Now()
			if err := importer.Renew(t.Context(), got); err != nil {
				t.Fatalf("%v after the begin: %v", time.Since(begun), err)
			}
			for i, n := range nodes {
				if seen, err := n.Inspect(t.Context(), got.Key); err != nil || !seen.Held {
					t.Errorf("%v after the begin node %d does not have the key: %v", time.Since(begun), i, err)
				}
			}
		}
		if _, err := other.Acquire(t.Context(), want("other")); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("another gets the key: %v", err)
		}
	})
}

// Two processes call Transfer for the same lease at the same moment. At most one gets the key, and
// if neither does, the key is free again.
func TestOneOfTwoTransfersGetsTheKey(t *testing.T) {
	won := 0
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			nodes := []*memory.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}
			giver := quorumOf(t, nodes...)
			held, err := giver.Acquire(t.Context(), leaseFor("giver"))
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
			random, mu := rand.New(rand.NewPCG(seed, 0)), sync.Mutex{}
			var all sync.WaitGroup
			holders := make(chan backend.Lease, 2)
			for _, owner := range []string{"one", "two"} {
				all.Go(func() {
					var mine []slowTransferNode
					for _, n := range nodes {
						mu.Lock()
						mine = append(mine, slowTransferNode{n, time.Duration(random.Int64N(int64(5 * time.Millisecond)))})
						mu.Unlock()
					}
					q, to := quorumOf(t, mine...), leaseFor(owner)
					got, err := q.Transfer(t.Context(), held, to)
					if err == nil {
						holders <- got
					} else if err := q.Release(t.Context(), to); err != nil {
						t.Errorf("seed %d: release: %v", seed, err)
					}
				})
			}
			all.Wait()
			won += len(holders)
			if len(holders) > 1 {
				t.Errorf("seed %d: both have the key", seed)
			}
			time.Sleep(100 * time.Millisecond)
			_, err = giver.Acquire(t.Context(), leaseFor("next"))
			if free := err == nil; free == (len(holders) > 0) {
				t.Errorf("seed %d: %d have the key, and for another it is free: %v", seed, len(holders), free)
			}
		})
	}
	if won < 200 {
		t.Errorf("of 200 credentials %d were of use", won)
	}
}

// slowTransferNode is a node whose Transfer is delayed.
type slowTransferNode struct {
	*memory.Backend
	delay time.Duration
}

func (d slowTransferNode) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if to.Key != "" {
		time.Sleep(d.delay)
	}
	return d.Backend.Transfer(ctx, from, to)
}

func TestTransferNeedsAMajorityThatHadTheOldOwner(t *testing.T) {
	for _, n := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			nodes := newRemoteNodes(n)
			held := mustAcquireOnAllNodes(t, quorumOf(t, nodes...), leaseFor("giver"))
			for _, node := range nodes[n/2:] {
				// Wipe enough nodes to leave the lease one node short of a majority. Transfer must
				// then fail, although the wiped nodes would grant an Acquire.
				node.restartEmpty()
			}
			q := quorumOf(t, nodes...)
			nodes[n-1].setDown(true)
			if _, err := q.Transfer(t.Context(), held, leaseFor("importer")); !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("%d nodes, one is down: got %v, want ErrUnavailable", n, err)
			}
			nodes[n-1].setDown(false)
			if _, err := q.Transfer(t.Context(), held, leaseFor("importer")); !errors.Is(err, backend.ErrLost) {
				t.Errorf("%d nodes: got %v, want ErrLost", n, err)
			}
			time.Sleep(10 * ms)
			wantFree(t, nodes, "k")
		})
	}
}

// identifiedRemote is a node that says which server it is.
type identifiedRemote struct{ *remoteNode }

func (n identifiedRemote) Identity(ctx context.Context) (string, error) {
	return callRemote(ctx, n.remoteNode, func(context.Context, *memory.Backend) (string, error) { return n.id, nil })
}

func withIdentities(nodes []*remoteNode) (all []identifiedRemote) {
	for _, n := range nodes {
		all = append(all, identifiedRemote{n})
	}
	return all
}

func TestTransferDoesNotWaitForASickNode(t *testing.T) {
	for name, harm := range map[string]func(*remoteNode){
		"frozen": (*remoteNode).freeze,
		"slow":   func(r *remoteNode) { r.setDelay(400 * ms) },
		"empty":  (*remoteNode).restartEmpty,
	} {
		for sick := range 3 {
			synctest.Test(t, func(t *testing.T) {
				nodes := newRemoteNodes(3)
				held := mustAcquireOnAllNodes(t, quorumOf(t, withIdentities(nodes)...), leaseFor("giver"))
				harm(nodes[sick])
				q, begun := quorumOf(t, withIdentities(nodes)...), time.Now()
				got, err := q.Transfer(t.Context(), held, leaseFor("importer"))
				if took := time.Since(begun); err != nil || took > 5*ms {
					t.Fatalf("node %d is %s: got %v after %v", sick, name, err, took)
				}
				// On the faulty node, the release must not arrive before the transfer.
				if err := q.Release(t.Context(), got); err != nil {
					t.Fatal(err)
				}
				time.Sleep(500 * ms)
				nodes[sick].thaw()
				time.Sleep(3 * time.Second)
				wantFree(t, nodes, "k")
			})
		}
	}
}

// distantNode adds one process's network delay to a node's Inspect and Transfer.
type distantNode struct {
	identifiedRemote
	oneWayDelay time.Duration
}

func (f distantNode) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	time.Sleep(f.oneWayDelay)
	defer time.Sleep(f.oneWayDelay)
	return f.identifiedRemote.Inspect(ctx, key)
}

func (f distantNode) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if to.Key != "" {
		time.Sleep(f.oneWayDelay)
		defer time.Sleep(f.oneWayDelay)
	}
	return f.identifiedRemote.Transfer(ctx, from, to)
}

// Only a bare majority of the nodes is left. Two importers race, each with its own order of the
// nodes and its own latencies to them. Exactly one must get the key, and the loser must leave
// nothing behind.
func TestOneOfTwoTransfersGetsTheKeyFromABareMajority(t *testing.T) {
	for seed := range uint64(60) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			nodes := newRemoteNodes(3 + 2*int(seed%2))
			held := mustAcquireOnAllNodes(t, quorumOf(t, withIdentities(nodes)...), leaseFor("giver"))
			random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
			for _, n := range nodes[:len(nodes)/2] {
				n.setDown(true)
			}
			var won atomic.Int32
			var all sync.WaitGroup
			for _, owner := range []string{"one", "two"} {
				var mine []distantNode
				for _, i := range random.Perm(len(nodes)) {
					mine = append(mine, distantNode{identifiedRemote{nodes[i]}, time.Duration(random.Int64N(int64(10 * ms)))})
				}
				q := quorumOf(t, mine...)
				all.Go(func() {
					got, err := q.Transfer(t.Context(), held, leaseFor(owner))
					if err == nil {
						won.Add(1)
						time.Sleep(time.Second)
						err = q.Release(t.Context(), got)
					}
					if err != nil && !errors.Is(err, backend.ErrLost) {
						t.Errorf("seed %d: %v", seed, err)
					}
				})
			}
			all.Wait()
			if won.Load() != 1 {
				t.Errorf("seed %d: %d importers got the key, want 1", seed, won.Load())
			}
			wantFree(t, nodes[len(nodes)/2:], "k")
		})
	}
}

// A repeated Transfer returns the first call's token, although a late node has a larger token.
func TestRetriedTransferReturnsSameToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		nodes[0].store = memory.New(&memory.Options{After: 1000})
		nodes[0].setDelay(5 * ms)
		q := quorumOf(t, nodes...)
		held := mustAcquireOnAllNodes(t, q, leaseFor("giver"))
		to := leaseFor("importer")
		first, err := q.Transfer(t.Context(), held, to)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * ms)
		nodes[0].setDelay(0)
		if again, err := q.Transfer(t.Context(), held, to); err != nil || again.Token != first.Token {
			t.Errorf("got token %d, %v; want %d", again.Token, err, first.Token)
		}
	})
}

// Transfer must not use the token of a node whose clock is ahead. If it did, later holders would
// get smaller tokens once the nodes' counters had expired.
func TestTransferTakesNoTokenFromAClockThatIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const early = 1000
		nodes := newBatchNodes(3)
		nodes[0].store = memory.New(&memory.Options{After: early})
		nodes[0].clockAhead = time.Hour
		q := quorumOf(t, nodes...)
		held := mustAcquireOnAllNodes(t, q, leaseFor("giver"))
		got, err := q.Transfer(t.Context(), held, leaseFor("importer"))
		if err != nil || got.Token <= held.Token || got.Token >= early {
			t.Errorf("got token %d, %v; want one between %d and %d", got.Token, err, held.Token, early)
		}
	})
}
