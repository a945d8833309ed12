package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// A node that never answered an Acquire gets a release when it is back, even though the owner's
// later Acquire was never sent to it.
func TestGrantWithLostReplyIsEventuallyReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		var sick atomic.Bool
		sick.Store(true)
		q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			out := node == 2 && sick.Load()
			return messageFate{requestDelay: ms, requestLost: out && op != "acquire", replyLost: out}
		})
		held := mustAcquire(t, q, "a")
		time.Sleep(10 * ms)
		held.Token += 16
		held, err := q.Acquire(t.Context(), held)
		if err == nil {
			err = q.Release(t.Context(), held)
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if n := c.lockedNodeCount(); n != 1 {
			t.Fatalf("%d nodes hold a key, want that which does not answer", n)
		}
		sick.Store(false)
		time.Sleep(2 * time.Second)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key, want none: %v", n, c.owners())
		}
	})
}

// silenceableNode is a node that can be made to answer nothing but Wait.
type silenceableNode struct {
	// Double receives each request first, so queueNode records only the tickets of requests that
	// were not blocked.
	*backendtest.Double

	*queueNode
	silent atomic.Bool
}

func newSilenceableNode(node *queueNode) *silenceableNode {
	n := &silenceableNode{Double: backendtest.New(node.start()), queueNode: node}
	n.OnRequest(func(ctx context.Context, _ backendtest.Call) error {
		if !n.silent.Load() {
			return nil
		}
		<-ctx.Done()
		return ctx.Err()
	})
	return n
}

// A waiter gives up while a node is silent. The quorum must remove it from that node's queue as
// soon as the node answers again, even if the node had been silent ever since the waiter joined.
func TestWaiterLeavesQueueOfSilentNodeWhenItAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes []backend.Backend
		for range 3 {
			nodes = append(nodes, newSilenceableNode(&queueNode{}))
		}
		q, err := quorum.New(nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*ms)
		defer cancel()
		want := leaseFor("a")
		if _, err := q.Wait(ctx, want); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		n := nodes[2].(*silenceableNode)
		n.silent.Store(true)
		if err := q.Release(t.Context(), want); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		n.silent.Store(false)
		time.Sleep(2 * time.Second)
		if got := n.tickets("release"); !slices.Equal(got, n.tickets("wait")) {
			t.Errorf("the node was told to release %q, want %q", got, n.tickets("wait"))
		}
		if n := q.Remembered(); n != 0 {
			t.Errorf("%d things are remembered", n)
		}
	})
}

// A cancelled Wait returns no ticket, so the caller repeats a failed release without one.
func TestWaiterLeavesQueueWithARepeatedRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSilenceableNode(&queueNode{})
		q, err := quorum.New([]backend.Backend{n}, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*ms)
		defer cancel()
		want := leaseFor("a")
		if _, err := q.Wait(ctx, want); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		n.silent.Store(true)
		for range 2 {
			if err := q.Release(t.Context(), want); err == nil {
				t.Fatal("a silent node has confirmed the release")
			}
		}
		n.silent.Store(false)
		time.Sleep(5 * time.Second)
		if got, place := n.tickets("release"), n.tickets("wait")[0]; !slices.Contains(got, place) {
			t.Errorf("the node was told to release %q, want %q", got, place)
		}
	})
}

// A waiter has two releases for a silent node. The first undoes a failed attempt, keeps the
// waiter's place in the queue, and is still being retried. The second, made when the waiter gives
// up, removes it from the queue. The first release must not replace the second.
func TestWaiterLeavesQueueDespitePendingRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sick := newSilenceableNode(&queueNode{hintAfter: ms})
		nodes := []backend.Backend{sick}
		for range 2 {
			other := (&queueNode{hintAfter: ms}).start()
			if _, err := other.Acquire(t.Context(), leaseFor("another")); err != nil {
				t.Fatal(err)
			}
			nodes = append(nodes, other)
		}
		q, err := quorum.New(nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		want := leaseFor("a")
		hint, err := q.Wait(t.Context(), want)
		if err != nil {
			t.Fatal(err)
		}
		want.Ticket = hint.Ticket
		sick.silent.Store(true)
		if _, err := q.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Fatal(err)
		}
		// Wait until the release of the failed attempt is pending, and is being resent.
		time.Sleep(2500 * ms)
		extra := leaseFor("b")
		extra.Key = "other"
		_, _ = q.Acquire(t.Context(), extra)
		_ = q.Release(t.Context(), want)
		time.Sleep(2 * time.Second)
		sick.silent.Store(false)
		time.Sleep(2 * time.Second)
		if got, place := sick.tickets("release"), sick.tickets("wait")[0]; !slices.Contains(got, place) {
			t.Errorf("the node was told to release %q, want %q too", got, place)
		}
	})
}

// Goroutines of two processes contend, repeat calls, give up, renew and raise their tokens. Now and
// then a minority of the nodes is unreachable, loses replies or is slow. Once all nodes answer
// again, the key must be free on all of them, although its term is long.
func TestContentionLeavesNoKeyLocked(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+effort.Rounds(*scheduleCount) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) { runContention(t, seed) })
	}
}

func runContention(t *testing.T, seed int64) {
	r := &seededRun{t: t, seed: seed, rng: rand.New(rand.NewPCG(uint64(seed), 2))}
	size := 1 + r.randInt(5)
	r.nodes = newCluster(make([]backend.Token, size)...)
	var healed atomic.Bool
	sick, ill, far := r.randInt((size+1)/2), r.randInt(3), []time.Duration{ms / 2, 3 * ms}[r.randInt(2)]
	begun := time.Now()
	var all sync.WaitGroup
	for process := range 2 {
		q := r.nodes.newClient(t, &quorum.Options{NodeTimeout: 200 * ms}, func(node int, _ string, _ backend.Lease) messageFate {
			f := messageFate{requestDelay: r.randDuration(far), replyDelay: r.randDuration(far)}
			if node < sick && !healed.Load() && (time.Since(begun)/(100*ms)+time.Duration(node))%2 == 0 {
				f.requestLost, f.replyLost = ill == 0, ill == 1
				f.requestDelay += time.Duration(ill/2) * 20 * ms
			}
			return f
		})
		for id := range 1 + r.randInt(3) {
			all.Go(func() {
				for i := range 12 {
					r.useLockOnce(q, fmt.Sprint(process, "/", id, "-", i))
				}
			})
		}
	}
	all.Wait()
	healed.Store(true)
	time.Sleep(2 * time.Second)
	r.checkHolds()
	if r.nodes.lockedNodeCount() != 0 {
		t.Errorf("seed %d: the key is still held: %q", seed, r.nodes.owners())
	}
}

// useLockOnce tries to acquire the lock, renews it or raises its token at random, and releases it.
func (r *seededRun) useLockOnce(q *quorum.Backend, owner string) {
	defer func() { time.Sleep(r.randDuration(10 * ms)) }()
	l := backend.Lease{Key: "k", Owner: owner, TTL: time.Minute, Start: time.Now()}
	if r.randInt(3) == 0 {
	}
	acquire := func(l backend.Lease) (got backend.Lease, err error) {
		r.withShortDeadline(func(ctx context.Context) { got, err = q.Acquire(ctx, l) })
		return got, err
	}
	got, err := acquire(l)
	for range r.randInt(3) {
		if err != nil && !errors.Is(err, backend.ErrHeld) {
			got, err = acquire(l)
		}
	}
	if errors.Is(err, backend.ErrHeld) {
		return
	}
	if err == nil {
		h := observedHold{askedAt: l.Start, grantedAt: time.Now(), token: got.Token, owner: owner}
		for l = got; r.randInt(3) > 0; time.Sleep(r.randDuration(5 * ms)) {
			if r.randInt(2) == 0 {
				l.Start = time.Now()
				r.withShortDeadline(func(ctx context.Context) { _ = q.Renew(ctx, l) })
				continue
			}
			more := l
			more.Token += 16
			if raised, err := acquire(more); err == nil {
				l, h.token = raised, raised.Token
			}
		}
		h.endedAt = time.Now()
		r.mu.Lock()
		r.holds = append(r.holds, h)
		r.mu.Unlock()
	}
	r.withShortDeadline(func(ctx context.Context) { _ = q.Release(ctx, l) })
}

// withShortDeadline calls f with a context that may end before the nodes can answer.
func (r *seededRun) withShortDeadline(f func(ctx context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), r.randDuration([]time.Duration{3 * ms, 100 * ms}[r.randInt(2)]))
	defer cancel()
	f(ctx)
}

// A node that refuses an Acquire after the vote is decided must get no release. A node with readers
// treats a writer's release as leaving the queue, and wakes the other waiters, so waiting writers
// would wake each other forever.
func TestNodeThatRefusesLateGetsNoRelease(t *testing.T) {
	for _, lastIsHeld := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(0, 0, 0)
			for i, s := range c {
				if i < 2 || lastIsHeld {
					s.setHolder("other", time.Hour)
				}
			}
			var releases atomic.Int32
			q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
				if strings.EqualFold(op, "release") {
					releases.Add(1)
				}
				return messageFate{requestDelay: time.Millisecond, replyDelay: time.Duration(node) * 10 * time.Millisecond}
			})
			want := leaseFor("waiter")
			want.Ticket = "1" // the caller has waited once
			if _, err := q.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
				t.Fatalf("got %v, want ErrHeld", err)
			}
			time.Sleep(time.Second)
			if n := releases.Load(); lastIsHeld && n != 0 || !lastIsHeld && (n != 1 || c[2].holder() != "") {
				t.Errorf("the last node has refused: %v; %d releases were sent, and the nodes have %q", lastIsHeld, n, c.owners())
			}
		})
	}
}
