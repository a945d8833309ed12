package main

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// This tests the harness: checkLeftoverKeys must accept an old queue that has yet to expire, and
// report the keys that have leaked.
func TestLeftoverKeysAreFound(t *testing.T) {
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	c := smallConfig(t, f)
	c.Nodes, c.Clients = 1, 0
	w := newWorld(t, c)
	_, err := withClient(w.host(0), func(ctx context.Context, c *goredis.Client) (any, error) {
		return c.Pipelined(ctx, func(p goredis.Pipeliner) error {
			p.Set(ctx, "lock", "owner", time.Hour)
			p.Set(ctx, "distmutex:1:token\x00{fine}\x00", 1, time.Hour)
			p.Set(ctx, "distmutex:1:token\x00{endless}\x00", 1, 0)
			p.Set(ctx, "distmutex:1:line\x00{old}\x00", 1, queueLife-10*time.Second)
			p.Set(ctx, "distmutex:1:line\x00{new}\x00", 1, queueLife)
			return nil
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	found := w.checkLeftoverKeys(w.clock.Now() - int64(5*time.Second))
	for _, key := range []string{"lock", "endless", "new"} {
		if !slices.ContainsFunc(found, func(s string) bool { return strings.Contains(s, key) }) {
			t.Errorf("%q was not found: %q", key, found)
		}
	}
	if len(found) != 3 {
		t.Errorf("found %q", found)
	}
}

// This tests the harness: starvingWorkers must report a worker that gets the lock too rarely.
func TestStarvingWorkerIsFound(t *testing.T) {
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	c := smallConfig(t, f)
	c.Nodes, c.Clients, c.Workers = 1, 1, 2
	w := newWorld(t, c)
	for n := range minHoldsAfterFaults {
		for _, hold := range []string{"c0.0/0.", "c0.0/1."} {
			key := "k0"
			if hold == "c0.0/1." && n == 0 {
				key = uncontendedPrefix + "c0.0.1" // holds of uncontended keys are not counted
			}
			w.resource.access("read", key, hold+string(rune('0'+n)), int64(n+1), 0)
		}
	}
	if found := w.starvingWorkers(map[string]int{}); len(found) != 1 || !strings.Contains(found[0], "c0.0/1 ") {
		t.Errorf("found %q", found)
	}
}
