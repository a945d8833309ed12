package quorum_test

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// If the Acquire that restores a lease on a node (a repair) arrives too late, the quorum releases
// the lease there. It must then send that node no further Acquire for the owner, since the release
// may still be in flight.
func TestNodeIsNotRepairedAfterItsRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var sent []string // the operations sent to node 2
		c := newCluster(0, 0, 0)
		q := c.newClient(t, &quorum.Options{NodeTimeout: 20 * time.Second}, func(node int, op string, _ backend.Lease) messageFate {
			mu.Lock()
			defer mu.Unlock()
			if node != 2 {
				return messageFate{requestDelay: ms}
			}
			sent = append(sent, op)
			if op == "acquire" && len(sent) > 1 {
				// Delay the repair until the term of the renewal that triggered it has expired.
				return messageFate{requestDelay: 9 * time.Second}
			}
			return messageFate{requestDelay: ms}
		})
		held := mustAcquire(t, q, "a")
		time.Sleep(10 * ms)
		c[2].wipe()
		for range 8 {
			time.Sleep(3 * time.Second)
			held.Start = time.Now()
			if err := q.Renew(t.Context(), held); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(10 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		released := slices.Index(sent, "release")
		if released < 0 {
			t.Fatalf("the late refill was not released: %v", sent)
		}
		if slices.Contains(sent[released:], "acquire") {
			t.Errorf("node 2 was asked to acquire after its release: %v", sent)
		}
	})
}

// If a repair reaches a node too late, the quorum sends that node a release. From then on the
// node's renewals must not count toward a majority, since the release frees the key whenever it
// arrives.
func TestNodeDoesNotCountWhileItsReleaseMayComeLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Calls are made more often than node 2 can answer them, so its backlog keeps growing.
		const slow, often = 240 * ms, 120 * ms
		var mu sync.Mutex
		sent := make(map[string]int)
		c := newCluster(0, 0, 0)
		q := c.newClient(t, &quorum.Options{NodeTimeout: 2 * time.Second}, func(node int, op string, _ backend.Lease) messageFate {
			mu.Lock()
			defer mu.Unlock()
			if node != 2 {
				return messageFate{requestDelay: ms}
			}
			sent[op]++
			switch {
			case op == "release":
				return messageFate{requestLost: true}
			case sent["release"] > 0 || sent["renew"] == 0:
				return messageFate{requestDelay: ms}
			case op == "renew" && sent["renew"] == 64:
				c[2].wipe()
			}
			return messageFate{requestDelay: slow}
		})
		held := mustAcquire(t, q, "a")
		renew := func() error {
			time.Sleep(often)
			held.Start = time.Now()
			return q.Renew(t.Context(), held)
		}
		for range 150 {
			if err := renew(); err != nil {
				t.Fatal(err)
			}
		}
		mu.Lock()
		asked := maps.Clone(sent)
		mu.Unlock()
		if c[2].holder() != "a" || asked["release"] == 0 {
			t.Fatalf("node 2 was asked %v and is held by %q: want a refill that came too late", asked, c[2].holder())
		}
		c[1].wipe()
		for range 30 {
			if err := renew(); err == nil {
				t.Fatal("renewed on two nodes of three, one of which is about to be released")
			}
		}
	})
}

// If one node is quarantined, the quorum also asks a node that is set aside, without waiting for
// its next ping. Otherwise too few votes would count to form a majority.
func TestNodeSetAsideIsAskedIfAnotherIsQuarantined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes, _ := newQuarantineQuorum(t, 3)
		nodes[0].unreachable.Store(true)
		nodes[2].setErrAndClock(&quorum.UncountedError{Reason: quorum.Recovering}, 0)
		for i := range 5 {
			if _, err := q.Acquire(t.Context(), leaseFor(string(rune('a'+i)))); err == nil {
				t.Fatal("one node of three granted a lease")
			}
			time.Sleep(200 * ms)
		}
		_, _ = q.Acquire(t.Context(), leaseFor("extra"))
		nodes[0].unreachable.Store(false)
		for _, owner := range []string{"a", "b", "c", "d", "e", "extra"} {
			_ = q.Release(t.Context(), leaseFor(owner))
		}
		if _, err := q.Acquire(t.Context(), leaseFor("z")); err != nil {
			t.Errorf("two of three nodes are well: %v", err)
		}
	})
}

// A release that races with a repair either prevents the repair or follows it. A synctest bubble
// does not produce this race, so the test makes many tries in real time.
func TestRepairRacingWithReleaseLeavesNoKey(t *testing.T) {
	var nodes []backend.Backend
	for range 9 {
		nodes = append(nodes, memory.New(nil))
	}
	// The long time-out keeps a busy machine from setting nodes aside.
	q, err := quorum.New(nodes, &quorum.Options{NodeTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	cycles := effort.Rounds(5000)
	name := func(i int, owner string) backend.Lease {
		return backend.Lease{Key: fmt.Sprint("k", i), Owner: owner, TTL: time.Hour, Start: time.Now()}
	}
	for i := range cycles {
		held, err := q.Acquire(t.Context(), name(i, fmt.Sprint("a", i)))
		if err == nil {
			_ = q.Renew(t.Context(), held) // renew at once, so that four nodes need a repair
			err = q.Release(t.Context(), held)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := q.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range cycles {
		for node, b := range nodes {
			if _, err := b.Acquire(t.Context(), name(i, "b")); err != nil {
				t.Errorf("cycle %d, node %d: %v", i, node, err)
			}
		}
	}
}
