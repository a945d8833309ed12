package main

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
)

// This tests the harness. The two sides of a partition share one node, which forgets a lock that
// one side holds. Without a quarantine, the other side gets the lock too, and the harness must
// report two holders. With a quarantine, the harness must report nothing.
func TestTwoHoldersAreFound(t *testing.T) {
	effort.Long(t, "chaos")
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	for make, want := range map[string]bool{implRedlock: true, implUnguarded: true, implOurs: false} {
		t.Run(make, func(t *testing.T) {
			t.Parallel()
			found := false
			// Retry with longer TTLs until two holders are found, since a slow machine needs more
			// time.
			for ttl := 2 * time.Second; ttl <= 16*time.Second && !found; ttl *= 2 {
				c := smallConfig(t, f)
				c.Make, c.Clients, c.TTL = make, 2, ttl
				var lost int
				found, lost = flushSharedNode(t, newWorld(t, c))
				t.Logf("TTL %v: two in %v, updates lost %d", ttl, found, lost)
				if found && make == implRedlock && lost == 0 {
					t.Error("the resource saw no lost update")
				}
				if found && make != implRedlock && lost > 0 {
					t.Errorf("%d updates were lost in spite of tokens", lost)
				}
				if !want {
					break
				}
			}
			if found != want {
				t.Errorf("two holders found: %v, want %v", found, want)
			}
		})
	}
}

// controlClient is a client that a test of the harness drives step by step.
type controlClient struct {
	l    locker
	r    *resourceConn
	log  *history.Log
	slot *clientSlot
}

func newControlClient(t *testing.T, w *world, s *clientSlot, log *history.Log) controlClient {
	s.config.Make = w.Make
	l, err1 := newLocker(s.config)
	r, err2 := dialResource(s.config.Resource)
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	t.Cleanup(func() {
		r.c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		l.close(ctx) // may fail, since some nodes are cut off
	})
	return controlClient{l, r, log, s}
}

// cut disconnects the client from the given nodes.
func (s controlClient) cut(nodes ...int) {
	for _, n := range nodes {
		s.slot.proxies[n].Hold(true, true)
	}
}

// lock tries to get the lock until a deadline.
func (s controlClient) lock(id, key string, until time.Time) hold {
	ctx, cancel := context.WithDeadline(context.Background(), until)
	defer cancel()
	s.log.Add(history.Invoke, id, key)
	for ctx.Err() == nil {
		if h, err := s.l.lock(ctx, key); err == nil {
			s.log.Add(history.Grant, id, h.token(), s.log.Of(h.validUntil))
			return h
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

// flushSharedNode partitions two clients so that only one node is reachable by both. The first
// client takes a lock, that node loses its data, and the second client tries to lock. It reports
// whether both held the lock at once, and how many updates the resource lost.
func flushSharedNode(t *testing.T, w *world) (found bool, lost int) {
	var text bytes.Buffer
	log := history.NewLog(&text, w.clock)
	a, b := newControlClient(t, w, w.clients[0], log), newControlClient(t, w, w.clients[1], log)
	for _, s := range []controlClient{a, b} { // let each client see all nodes first
		if h := s.lock("c9.1/0.0", "warm", time.Now().Add(w.TTL)); h != nil {
			h.unlock(context.Background())
		}
	}
	a.cut(3, 4)
	b.cut(0, 1)
	h := a.lock("c0.1/0.1", "k", time.Now().Add(w.TTL))
	if h == nil {
		return false, 0
	}
	old, _, err := a.r.do("read", "k", "c0.1/0.1", h.token(), 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := w.host(2).do("flushall"); err != nil {
		t.Fatal(err)
	}
	if other := b.lock("c1.1/0.1", "k", h.validUntil()); other != nil {
		now, _, _ := b.r.do("read", "k", "c1.1/0.1", other.token(), 0)
		b.r.do("write", "k", "c1.1/0.1", other.token(), now)
	}
	// Client a writes late, like a slow holder that checked its lock some time ago.
	a.r.do("write", "k", "c0.1/0.1", h.token(), old)
	holds, err := history.Read(&text)
	if err != nil {
		t.Fatal(err)
	}
	return len(history.TwoHolders(holds)) > 0, w.resource.count().Lost
}
