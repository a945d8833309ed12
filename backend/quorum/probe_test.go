package quorum_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

// batchNode is a remoteNode that offers batches.
type batchNode struct {
	*remoteNode
	declines   bool
	clockAhead time.Duration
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
