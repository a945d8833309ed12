package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// queueNode is a node with a clock, whose Wait returns a hint after a while. It records the tickets
// that it gets.
type queueNode struct {
	backendtest.Waiting
	clockAhead   time.Duration
	clockUnknown bool

	// hintAfter is how long Wait takes. If it is zero, Wait never gives a hint. If it is negative,
	// Wait fails.
	hintAfter time.Duration

	wakesAll   bool // the node has no queue, and wakes all waiters
	keyWasFree bool // its hint says that the caller did not have to wait
}

// start gives the node a server of its own.
func (n *queueNode) start() *queueNode {
	n.Waiting = backendtest.WithWait(memory.New(nil), n.hint)
	return n
}

func (n *queueNode) Clock() (ahead, within time.Duration, ok bool) {
	return n.clockAhead, 10 * time.Millisecond, !n.clockUnknown
}

func (n *queueNode) Queues() bool { return !n.wakesAll }

// tickets returns the tickets that the node has received in calls of verb.
func (n *queueNode) tickets(verb string) (all []string) {
	for _, c := range n.Calls(verb) {
		all = append(all, c.Lease.Ticket)
	}
	return all
}

func (n *queueNode) hint(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if n.hintAfter < 0 {
		return backend.Lease{}, errUnreachable
	}
	if n.hintAfter == 0 {
		<-ctx.Done()
		return backend.Lease{}, ctx.Err()
	}
	select {
	case <-time.After(n.hintAfter):
		if n.keyWasFree {
			return backend.Lease{}, nil
		}
		return backend.Lease{Key: want.Key}, nil
	case <-ctx.Done():
		return backend.Lease{}, ctx.Err()
	}
}

// newQueueQuorum starts the nodes, and returns a quorum of them.
func newQueueQuorum(t *testing.T, nodes ...*queueNode) *quorum.Backend {
	t.Helper()
	var all []backend.Backend
	for _, n := range nodes {
		all = append(all, n.start())
	}
	q, err := quorum.New(all, nil)
	if err != nil {
		t.Fatal(err)
	}
	return q
}

func hours(n int) time.Duration { return time.Duration(n) * time.Hour }

// A ticket begins with the median of the nodes' clocks.
func TestTicketUsesMedianOfNodeClocks(t *testing.T) {
	for _, c := range []struct {
		name  string
		nodes []*queueNode
		ahead time.Duration
		none  bool
	}{
		{
			name:  "all known",
			nodes: []*queueNode{{clockAhead: hours(-9)}, {clockAhead: hours(2)}, {clockAhead: hours(1)}, {clockAhead: hours(8)}, {clockAhead: hours(-1)}},
			ahead: hours(1), none: false,
		},
		{
			name:  "a majority",
			nodes: []*queueNode{{clockAhead: hours(-9)}, {clockAhead: hours(2)}, {clockAhead: hours(1)}, {clockUnknown: true}, {clockUnknown: true}},
			ahead: hours(1), none: false,
		},
		{
			name:  "too few queues",
			nodes: []*queueNode{{clockAhead: hours(-9)}, {clockAhead: hours(2)}, {wakesAll: true}, {wakesAll: true}, {wakesAll: true}},
			ahead: 0, none: true,
		},
		{
			name:  "too few clocks",
			nodes: []*queueNode{{clockAhead: hours(-9)}, {clockAhead: hours(2)}, {clockUnknown: true}, {clockUnknown: true}, {clockUnknown: true}},
			ahead: 0, none: true,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := newQueueQuorum(t, c.nodes...)
				time.Sleep(time.Minute)
				now := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				if _, err := q.Wait(ctx, leaseFor("one")); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatal(err)
				}
				for i, n := range c.nodes {
					got := n.tickets("wait")
					switch want := fmt.Sprint(now.Add(c.ahead).UnixMicro(), "-"); {
					case len(got) != 1:
						t.Errorf("node %d was asked %d times", i, len(got))
					case c.none && got[0] != "", !c.none && !strings.HasPrefix(got[0], want):
						t.Errorf("node %d was shown %q, want %q…", i, got[0], want)
					}
				}
			})
		})
	}
}

// A caller keeps one ticket through all of its attempts, and no two callers share a ticket. The
// quorum undoes a failed attempt without the ticket, so the caller keeps its place in the queue.
// The caller's own Release sends the nodes the ticket, even if the caller never received it.
func TestTicketIsKeptAcrossAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []*queueNode{{hintAfter: ms}, {hintAfter: ms}, {hintAfter: ms}}
		q := newQueueQuorum(t, nodes...)
		for _, n := range nodes[:2] { // a rival holds these nodes, so an attempt is refused
			if _, err := n.Inner.Acquire(t.Context(), leaseFor("another")); err != nil {
				t.Fatal(err)
			}
		}
		first := leaseFor("first")
		hint, err := q.Wait(t.Context(), first)
		if err != nil {
			t.Fatal(err)
		}
		first.Ticket = hint.Ticket
		if _, err := q.Acquire(t.Context(), first); !errors.Is(err, backend.ErrHeld) {
			t.Fatal(err)
		}
		second := leaseFor("second")
		second.Ticket = hint.Ticket
		if hint, err = q.Wait(t.Context(), second); err != nil {
			t.Fatal(err)
		}
		if err := q.Release(t.Context(), second); err != nil { // passes the first hint's ticket
			t.Fatal(err)
		}
		third := leaseFor("third")
		if _, err := q.Wait(t.Context(), third); err != nil {
			t.Fatal(err)
		}
		if err := q.Release(t.Context(), third); err != nil { // passes no ticket
			t.Fatal(err)
		}
		synctest.Wait()
		n := nodes[2]
		waits, gave := n.tickets("wait"), n.tickets("release")
		if len(waits) != 3 || waits[0] == "" || waits[0] != waits[1] || waits[2] == waits[0] || waits[2] == "" {
			t.Fatalf("Wait showed %q", waits)
		}
		// Check only the first two nodes. Their refusals decide the attempt, so the Acquire might
		// never be sent to the third node.
		for i, n := range nodes[:2] {
			if asked := n.tickets("acquire"); !slices.Equal(asked, waits[:1]) {
				t.Errorf("Acquire showed node %d %q, Wait %q", i, asked, waits)
			}
		}
		if want := []string{"", waits[0], waits[2]}; !slices.Equal(gave, want) {
			t.Errorf("Release showed %q, want %q", gave, want)
		}
		if n := q.Remembered(); n != 0 {
			t.Errorf("%d things are remembered", n)
		}
	})
}

// The quorum eventually forgets a place in the queue that is never released.
func TestAbandonedQueuePlaceIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQueueQuorum(t, &queueNode{hintAfter: ms})
		if _, err := q.Wait(t.Context(), leaseFor("one")); err != nil {
			t.Fatal(err)
		}
		if q.Remembered() != 1 {
			t.Error("the place is not remembered")
		}
		time.Sleep(2 * time.Minute)
		if n := q.Remembered(); n != 0 {
			t.Errorf("%d things are remembered", n)
		}
	})
}

// The lease that Wait returns as a hint has its Key set only if the caller had to wait in a queue.
func TestHintHasTheKeyAfterAWaitInAQueue(t *testing.T) {
	for _, c := range []struct {
		name string
		node queueNode
		want string
	}{
		{"queued", queueNode{hintAfter: ms}, "k"},
		{"free", queueNode{hintAfter: ms, keyWasFree: true}, ""},
		{"all are woken", queueNode{hintAfter: ms, wakesAll: true}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			var nodes []*queueNode
			for range 5 {
				nodes = append(nodes, new(c.node))
			}
			if got, err := newQueueQuorum(t, nodes...).Wait(t.Context(), leaseFor("one")); err != nil || got.Key != c.want {
				t.Errorf("%s: got %q (%v), want %q", c.name, got.Key, err, c.want)
			}
		})
	}
}

// Wait returns as soon as a majority of the nodes have woken the caller, or shortly after the first
// node has.
func TestWaitPrefersHintsFromAMajority(t *testing.T) {
	for _, c := range []struct {
		name        string
		hints       [5]time.Duration
		least, most time.Duration
	}{
		{"all at once", [5]time.Duration{ms, ms, ms, ms, ms}, ms, ms},
		{"a majority", [5]time.Duration{10 * ms, 0, 10*ms + 300*time.Microsecond, 0, 10*ms + 500*time.Microsecond}, 10*ms + 500*time.Microsecond, 10*ms + 500*time.Microsecond},
		{"a minority", [5]time.Duration{10 * ms, 0, 10*ms + 300*time.Microsecond}, 11 * ms, 12 * ms},
		{"one", [5]time.Duration{3: 10 * ms}, 11 * ms, 12 * ms},
		{"none, while all keep its place", [5]time.Duration{}, 30 * time.Second, time.Minute},
		{"none, and a minority keeps its place", [5]time.Duration{-1, -1, -1}, 10 * ms, 20 * ms},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var nodes []*queueNode
				for _, d := range c.hints {
					nodes = append(nodes, &queueNode{hintAfter: d})
				}
				q := newQueueQuorum(t, nodes...)
				began := time.Now()
				if _, err := q.Wait(t.Context(), leaseFor("one")); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(began); took < c.least || took > c.most {
					t.Errorf("it took %v, want %v to %v", took, c.least, c.most)
				}
			})
		})
	}
}

// A minority of the nodes may keep hinting that the key is free while it is held on the others. So
// that the caller does not spin, each further Wait waits longer for hints from a majority.
func TestWaitBacksOffAfterHintsFromAMinority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQueueQuorum(t, &queueNode{hintAfter: ms}, &queueNode{}, &queueNode{}, &queueNode{}, &queueNode{})
		want, waits := leaseFor("one"), 0
		for began := time.Now(); time.Since(began) < 10*time.Second; waits++ {
			hint, err := q.Wait(t.Context(), want)
			if err != nil {
				t.Fatal(err)
			}
			want.Ticket = hint.Ticket
		}
		if waits < 10 || waits > 20 {
			t.Errorf("it tried %d times in ten seconds", waits)
		}
	})
}
