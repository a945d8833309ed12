package main

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
)

// This tests the harness on one node. A waiter receives its grant message late, and can't reach the
// server. A buggy backend starts the lease when the message arrives, so the hold overlaps the next
// waiter's. The harness must report that overlap, and none with the real backend.
func TestLateGrantMessageIsFound(t *testing.T) {
	effort.Long(t, "chaos")
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	for make, want := range map[string]bool{implLateStart: true, implOurs: false} {
		t.Run(make, func(t *testing.T) {
			t.Parallel()
			heard, found := false, false
			for range 8 { // retry, since a slow machine may upset the test's timing
				c := smallConfig(t, f)
				c.Nodes, c.Make, c.Clients = 1, make, 3
				var lost int
				heard, found, lost = delayGrantMessage(t, newWorld(t, c))
				t.Logf("had the lock by stale news %v, two in %v, updates lost %d", heard, found, lost)
				if lost > 0 {
					t.Errorf("%d updates were lost in spite of tokens", lost)
				}
				if heard && found == want {
					break
				}
			}
			if !heard || found != want {
				t.Errorf("two holders found: %v, want %v", found, want)
			}
		})
	}
}

// delayGrantMessage delays the message that grants the lock to a waiter until much of the lease's
// term is over, and blocks all other messages. It reports whether the waiter became a holder,
// whether the history has two holders at once, and how many updates the resource lost. The waiter
// misses the message if one of its own requests is in progress at that moment.
func delayGrantMessage(t *testing.T, w *world) (heard, found bool, lost int) {
	name := filepath.Join(w.Dir, "control.log")
	file, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	log := history.NewLog(file, w.clock)
	a, b, c := newControlClient(t, w, w.clients[0], log), newControlClient(t, w, w.clients[1], log), newControlClient(t, w, w.clients[2], log)
	limit := time.Now().Add(6 * w.TTL)
	first := a.lock("c0.1/0.1", "k", limit)
	if first == nil {
		t.Fatal("the first did not get the lock")
	}
	second, third := make(chan hold, 1), make(chan hold, 1)
	go func() { second <- b.lock("c1.1/0.1", "k", limit) }()
	w.awaitQueued(t, 1)
	go func() { third <- c.lock("c2.1/0.1", "k", limit) }()
	w.awaitQueued(t, 2)
	b.cut(0)
	passed := time.Now()
	log.Add(history.Release, "c0.1/0.1", log.Of(first.validUntil))
	if err := first.unlock(t.Context()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(w.TTL * 4 / 10) // shorter than the waiter's own polling interval
	b.slot.proxies[0].Hold(true, false)
	time.AfterFunc(2*w.TTL, func() { b.slot.proxies[0].Hold(false, false) })
	if h := <-second; h != nil {
		heard = time.Since(passed) < w.TTL
		old, _, _ := b.r.do("read", "k", "c1.1/0.1", h.token(), 0)
		if next := <-third; next != nil {
			now, _, _ := c.r.do("read", "k", "c2.1/0.1", next.token(), 0)
			c.r.do("write", "k", "c2.1/0.1", next.token(), now)
		}
		// Act as a slow holder that checked its lock earlier.
		b.r.do("write", "k", "c1.1/0.1", h.token(), old)
	}
	return heard, hasTwoHolders(t, name), w.resource.count().Lost
}

// awaitQueued waits until the queue has the given number of waiters.
func (w *world) awaitQueued(t *testing.T, want int64) {
	t.Helper()
	for range 500 {
		n, err := withClient(w.host(0), func(ctx context.Context, c *goredis.Client) (int64, error) {
			return c.ZCard(ctx, "distmutex:1:line\x00{k}\x00").Result()
		})
		if err != nil {
			t.Fatal(err)
		}
		if n == want {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatalf("the queue does not have %d waiters", want)
}

func hasTwoHolders(t *testing.T, log string) bool {
	file, err := os.Open(log)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	holds, err := history.Read(file)
	if err != nil {
		t.Fatal(err)
	}
	return len(history.TwoHolders(holds)) > 0
}
