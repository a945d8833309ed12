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
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

// batchNode is a remoteNode that offers batches, and counts its requests.
type batchNode struct {
	*remoteNode
	batches, singles atomic.Int32

	declines   bool
	clockAhead time.Duration
	editResult func(r *backend.Result) // changes the results of a batch; may be nil
}

func newBatchNodes(n int) (all []*batchNode) {
	for _, r := range newRemoteNodes(n) {
		r.delay = ms / 2
		all = append(all, &batchNode{remoteNode: r})
	}
	return all
}

func (n *batchNode) Batches(self backend.Backend) bool { return self == n }

func (n *batchNode) Clock() (ahead, within time.Duration, ok bool) { return n.clockAhead, ms, true }

func (n *batchNode) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	n.singles.Add(1)
	return n.remoteNode.Acquire(ctx, want)
}

func (n *batchNode) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	if n.declines {
		return nil, errors.ErrUnsupported
	}
	n.batches.Add(1)
	results, err := callRemote(ctx, n.remoteNode, func(ctx context.Context, m *memory.Backend) ([]backend.Result, error) {
		return m.AcquireBatch(ctx, wants)
	})
	if err != nil {
		results = slices.Repeat([]backend.Result{{Err: err}}, len(wants))
	}
	for i := 0; n.editResult != nil && i < len(results); i++ {
		n.editResult(&results[i])
	}
	return results, nil
}

func (n *batchNode) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	if n.declines {
		return nil, errors.ErrUnsupported
	}
	return callRemote(ctx, n.remoteNode, func(ctx context.Context, m *memory.Backend) ([]backend.Stamp, error) { return m.Probe(ctx, keys) })
}

// giveKeyToRival makes another owner the holder of a key on some nodes, with at least this token.
func giveKeyToRival(t *testing.T, key string, token backend.Token, nodes ...*batchNode) backend.Lease {
	t.Helper()
	l := backend.Lease{Key: key, Owner: "another's " + key, TTL: time.Minute, Token: token}
	for _, n := range nodes {
		if _, err := n.store.Acquire(t.Context(), l); err != nil {
			t.Fatal(err)
		}
	}
	return l
}

// leasesOf returns a lease for each key, with owners that begin with prefix.
func leasesOf(prefix string, keys ...string) (all []backend.Lease) {
	for _, key := range keys {
		all = append(all, backend.Lease{Key: key, Owner: prefix + key, TTL: 8 * time.Second, Start: time.Now()})
	}
	return all
}

func numberedKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint("key", i))
	}
	return keys
}

func acquireBatch(t *testing.T, q *quorum.Backend, wants []backend.Lease) []backend.Result {
	t.Helper()
	results, err := backend.Resolve(q).AcquireBatch(t.Context(), wants)
	if err != nil {
		t.Fatal(err)
	}
	return results
}

func mustAcquireBatch(t *testing.T, q *quorum.Backend, wants []backend.Lease) (held []backend.Lease) {
	t.Helper()
	for _, r := range acquireBatch(t, q, wants) {
		if r.Err != nil {
			t.Fatal(r.Err)
		}
		held = append(held, r.Lease)
	}
	return held
}

// A batch takes one round trip and one request to each node, even if a minority of the nodes is
// down, frozen or slow, and even if MaxInFlight is small.
func TestBatchIsOneRequestToEachNode(t *testing.T) {
	for name, fault := range map[string]func(*remoteNode){
		"healthy": func(*remoteNode) {},
		"down":    func(r *remoteNode) { r.setDown(true) },
		"frozen":  (*remoteNode).freeze,
		"slow":    func(r *remoteNode) { r.setDelay(100 * ms) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newBatchNodes(5)
				fault(nodes[0].remoteNode)
				fault(nodes[3].remoteNode)
				var members []backend.Backend
				for _, n := range nodes {
					members = append(members, n)
				}
				q, err := quorum.New(members, &quorum.Options{MaxInFlight: 1})
				if err != nil {
					t.Fatal(err)
				}
				defer q.Close(t.Context())
				began := time.Now()
				mustAcquireBatch(t, q, leasesOf("", numberedKeys(backend.MaxBatch)...))
				if took := time.Since(began); took != ms/2 {
					t.Errorf("it took %v, want %v", took, ms/2)
				}
				for i, n := range nodes {
					if b, s := n.batches.Load(), n.singles.Load(); b != 1 || s != 0 {
						t.Errorf("node %d got %d batches and %d single requests, want one batch", i, b, s)
					}
				}
			})
		})
	}
}

func TestEachKeyOfABatchNeedsItsOwnMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newBatchNodes(5)
		q := quorumOf(t, nodes...)
		giveKeyToRival(t, "minority", 0, nodes[:2]...)
		giveKeyToRival(t, "majority", 7, nodes[2:]...)
		giveKeyToRival(t, "split", 7, nodes[0], nodes[1])
		giveKeyToRival(t, "split", 9, nodes[2])
		got := acquireBatch(t, q, leasesOf("my ", "free", "minority", "", "majority", "split"))
		_, invalid := errors.AsType[*backend.InvalidError](got[2].Err)
		if got[0].Err != nil || got[1].Err != nil || !invalid || !errors.Is(got[3].Err, backend.ErrHeld) || !errors.Is(got[4].Err, backend.ErrSplit) {
			t.Fatalf("got %v, want two grants, an invalid key, ErrHeld and ErrSplit", got)
		}
		time.Sleep(10 * ms)
		for key, granted := range map[string][]*batchNode{"majority": nodes[:2], "split": nodes[3:]} {
			for _, n := range granted {
				if n.stateOf(key).Held {
					t.Errorf("%s keeps its grant of %q, which was refused", n.id, key)
				}
			}
		}
	})
}

func TestTokensOfABatchAreRaised(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newBatchNodes(3)
		q := quorumOf(t, nodes...)
		if err := nodes[0].store.Release(t.Context(), giveKeyToRival(t, "b", 100, nodes[0])); err != nil {
			t.Fatal(err)
		}
		nodes[2].setDown(true)
		for _, held := range mustAcquireBatch(t, q, leasesOf("", "a", "b", "c")) {
			if held.Key == "b" && held.Token <= 100 {
				t.Errorf("got token %d, want one above 100", held.Token)
			}
			for _, n := range nodes[:2] {
				if seen := n.stateOf(held.Key); seen.Token != held.Token {
					t.Errorf("%s has token %d for %q, want %d", n.id, seen.Token, held.Key, held.Token)
				}
			}
		}
	})
}

func TestQuarantinedNodeDoesNotCountInABatch(t *testing.T) {
	for name, quarantine := range map[string]func(*batchNode){
		quorum.ClockAhead: func(n *batchNode) { n.clockAhead = time.Hour },
		quorum.Recovering: func(n *batchNode) {
			n.editResult = func(r *backend.Result) { r.Err = &quorum.UncountedError{Reason: quorum.Recovering} }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newBatchNodes(3)
				quarantine(nodes[0])
				nodes[1].setDown(true)
				for _, r := range acquireBatch(t, quorumOf(t, nodes...), leasesOf("", "a", "b")) {
					if u, ok := errors.AsType[*quorum.UncountedError](r.Err); !ok || u.Reason != name {
						t.Errorf("got %v, want a quarantine", r.Err)
					}
				}
			})
		})
	}
}

// A frozen node grants a batch when it wakes, and then gets the releases that it has missed.
func TestLateBatchIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newBatchNodes(3)
		q := quorumOf(t, nodes...)
		nodes[0].freeze()
		all := mustAcquireBatch(t, q, leasesOf("", "a", "b", "c"))
		time.Sleep(2 * time.Second)
		for _, held := range all {
			if err := q.Release(t.Context(), held); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Second)
		nodes[0].thaw()
		time.Sleep(2 * time.Second)
		for _, held := range all {
			wantFree(t, []*remoteNode{nodes[0].remoteNode}, held.Key)
		}
		if n := q.Remembered(); n != 0 {
			t.Errorf("%d things are remembered", n)
		}
	})
}

// A lease that has to wait for an earlier request of its key does not hold up the batch.
func TestBatchKeepsTheOrderOfEachKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newBatchNodes(3)
		q := quorumOf(t, nodes...)
		earlier := mustAcquireBatch(t, q, leasesOf("earlier ", "b"))[0]
		synctest.Wait()
		nodes[0].setDelay(50 * ms)
		if err := q.Release(t.Context(), earlier); err != nil {
			t.Fatal(err)
		}
		nodes[0].setDelay(ms / 4)
		nodes[1].setDown(true)
		done := make(chan []backend.Result)
		go func() {
			results, _ := q.AcquireBatch(t.Context(), leasesOf("", "a", "b", "c"))
			done <- results
		}()
		time.Sleep(ms)
		if !nodes[0].stateOf("a").Held || !nodes[0].stateOf("c").Held {
			t.Error("the other keys wait for the release")
		}
		if got := <-done; got[1].Err != nil {
			t.Errorf("the batch has overtaken the release: %v", got[1].Err)
		}
	})
}

// When nodes time out, each lease of the batch gets an error that names its own key. The error must
// not match context.DeadlineExceeded, since the caller's deadline has not passed.
func TestBatchErrorsNameTheirOwnKeyAndCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newBatchNodes(3)
		q := quorumOf(t, nodes...)
		nodes[0].freeze()
		nodes[1].freeze()
		keys := numberedKeys(3)
		for i, r := range acquireBatch(t, q, leasesOf("", keys...)) {
			if !errors.Is(r.Err, backend.ErrUnavailable) || errors.Is(r.Err, context.DeadlineExceeded) || backend.IsDefinite(r.Err) {
				t.Errorf("got %v, want ErrUnavailable alone", r.Err)
			}
			if text := r.Err.Error(); !strings.Contains(text, keys[i]) || strings.Contains(text, keys[(i+1)%3]) {
				t.Errorf("the error of %s is %v", keys[i], text)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*ms)
		defer cancel()
		began := time.Now()
		results, err := q.AcquireBatch(ctx, leasesOf("", "a", "b"))
		if err != nil || time.Since(began) != 10*ms || !errors.Is(results[1].Err, context.DeadlineExceeded) {
			t.Errorf("got %v, %v after %v, want the end of the context", results, err, time.Since(began))
		}
		if err := q.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := acquireBatch(t, q, leasesOf("", "c")); !errors.Is(got[0].Err, quorum.ErrClosed) {
			t.Errorf("got %v, want ErrClosed", got[0].Err)
		}
	})
}

// A failed batch counts as one failure of its node, and three failures set the node aside. A batch
// that the node declines does not count as an answer.
func TestFailedBatchCountsAsOneNodeFailure(t *testing.T) {
	for _, declines := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes := newBatchNodes(3)
			q := quorumOf(t, nodes...)
			nodes[0].declines = declines
			nodes[0].setDown(true)
			size := 10
			if declines {
				size = 1
			}
			for i := range 10 {
				mustAcquireBatch(t, q, leasesOf("", numberedKeys(100)[10*i:][:size]...))
				time.Sleep(ms)
			}
			if n := nodes[0].batches.Load() + nodes[0].singles.Load(); n != 4 {
				t.Errorf("declines %t: the dead node got %d requests, want 3 and a probe", declines, n)
			}
		})
	}
}

func TestNodeThatDeclinesABatchGetsSingleCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newBatchNodes(3)
		q := quorumOf(t, nodes...)
		nodes[0].declines = true
		nodes[1].setDown(true)
		mustAcquireBatch(t, q, leasesOf("", "a", "b", "c"))
		if _, err := q.Probe(t.Context(), []string{"a"}); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Probe: got %v, want ErrUnsupported", err)
		}
	})
}

func TestBatchingRequiresSupportOnAllNodes(t *testing.T) {
	nodes := newBatchNodes(3)
	q := quorumOf(t, nodes...)
	if !backend.Resolve(q).CanBatch() || backend.Resolve(struct{ *quorum.Backend }{q}).CanBatch() {
		t.Error("want batches of the quorum itself, and not of a type that embeds it")
	}
	if backend.Resolve(quorumOf[backend.Backend](t, nodes[0], nodes[1], nodes[2].remoteNode)).CanBatch() {
		t.Error("a quorum offers batches although a node does not")
	}
}

// A key is free if a majority says so, whichever nodes answer first.
func TestProbeCountsAMajority(t *testing.T) {
	for slow := range 5 {
		synctest.Test(t, func(t *testing.T) {
			nodes := newBatchNodes(5)
			q := quorumOf(t, nodes...)
			giveKeyToRival(t, "minority", 5, nodes[:2]...)
			giveKeyToRival(t, "majority", 7, nodes[2:]...)
			giveKeyToRival(t, "uneven", 8, nodes[0])
			giveKeyToRival(t, "uneven", 9, nodes[1:]...)
			nodes[slow].setDelay(10 * ms)
			nodes[(slow+1)%5].setDelay(20 * ms)
			got, err := q.Probe(t.Context(), []string{"free", "minority", "majority", "uneven"})
			if want := []backend.Stamp{0, 0, 7, 9}; err != nil || !slices.Equal(got, want) {
				t.Errorf("node %d is slow: got %v, %v, want %v", slow, got, err, want)
			}
		})
	}
}

// A node outside the holder's majority may have granted the holder a different token. Probe must
// return the majority's token, whichever node answers first.
func TestProbeDoesNotDependOnTheOrderOfReplies(t *testing.T) {
	for odd := range 3 {
		for slow := range 3 {
			synctest.Test(t, func(t *testing.T) {
				nodes := newBatchNodes(3)
				q := quorumOf(t, nodes...)
				giveKeyToRival(t, "k", 8, nodes[odd])
				giveKeyToRival(t, "k", 7, nodes[(odd+1)%3], nodes[(odd+2)%3])
				nodes[slow].setDelay(10 * ms)
				if got, err := q.Probe(t.Context(), []string{"k"}); err != nil || got[0] != 7 {
					t.Errorf("node %d differs, and node %d is slow: got %v, %v, want 7", odd, slow, got, err)
				}
			})
		}
	}
}

// Probe waits for a minority of silent nodes only if it needs their answers to decide a key. After
// it has waited once, it does not wait for them again.
func TestProbeWaitsForSilentNodesAtMostOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newBatchNodes(5)
		q := quorumOf(t, nodes...)
		giveKeyToRival(t, "held", 7, nodes...)
		giveKeyToRival(t, "undecided", 8, nodes[4])
		nodes[0].freeze()
		nodes[1].freeze()
		for _, c := range []struct {
			key  string
			want backend.Stamp
			took time.Duration
		}{
			{key: "free", want: 0, took: ms / 2},
			{key: "held", want: 7, took: ms / 2},
			{key: "undecided", want: 8, took: 125*ms + ms/2},
			{key: "undecided", want: 8, took: ms / 2},
		} {
			began := time.Now()
			got, err := q.Probe(t.Context(), []string{c.key})
			if took := time.Since(began); err != nil || got[0] != c.want || took != c.took {
				t.Errorf("%s: got %v, %v after %v, want %d after %v", c.key, got, err, took, c.want, c.took)
			}
		}
		nodes[2].freeze()
		if _, err := q.Probe(t.Context(), []string{"free"}); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("without a majority: got %v, want ErrUnavailable", err)
		}
	})
}
