package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// minHoldsAfterFaults is how many times each worker must get a contended lock after the faults have
// ended.
const minHoldsAfterFaults = 3

// checkProgress checks that every key is acquired again soon after the faults and the quarantines
// have ended. Except on a quorum, it also checks that no worker starves.
func (w *world) checkProgress(calm int64) (problems []string) {
	before := w.resource.holdsByWorker()
	if w.hasQueue() {
		for _, s := range w.clients {
			if err := s.announceFaultsOver(); err != nil {
				problems = append(problems, err.Error())
			}
		}
	}
	limit := w.quarantineTime() + 2*w.TTL + 2*time.Minute // the machine may be busy
	for deadline := time.Now().Add(limit); ; time.Sleep(20 * time.Millisecond) {
		waiting := w.unacquiredKeys(calm)
		if w.hasQueue() {
			waiting = append(waiting, w.starvingWorkers(before)...)
		}
		if len(waiting) == 0 {
			return problems
		}
		if time.Now().After(deadline) {
			return append(problems, fmt.Sprintf("%v within %v after the faults were over", waiting, limit))
		}
	}
}

// hasQueue reports whether waiters are served from a queue.
func (c config) hasQueue() bool { return !c.isQuorum() && c.usesDistmutex() }

func (w *world) unacquiredKeys(since int64) (waiting []string) {
	entered := w.resource.lastHoldTimes()
	for i := range w.Keys {
		if key := fmt.Sprint("k", i); entered[key] < since {
			waiting = append(waiting, "nobody got "+key)
		}
	}
	return waiting
}

func (w *world) starvingWorkers(before map[string]int) (waiting []string) {
	now := w.resource.holdsByWorker()
	for _, s := range w.clients {
		for i := range w.Workers {
			name := fmt.Sprintf("%s/%d", s.id(), i)
			if n := now[name] - before[name]; n < minHoldsAfterFaults {
				waiting = append(waiting, fmt.Sprintf("%s had only %d turns", name, n))
			}
		}
	}
	return waiting
}

// queueLife is how long a queue outlasts the last request of a waiter.
const queueLife = time.Minute

// isPermanent reports whether a key is allowed to have no expiry. A server has only a few such
// keys, and their size is bounded.
func isPermanent(key string) bool {
	return key == "distmutex:1:node\x00" || strings.HasPrefix(key, "distmutex:1:tenures\x00")
}

// checkLeftoverKeys reports Redis keys that should be gone after all clients have exited: locks,
// queues that were used after the faults, and keys without an expiry. A fault may leave a lock
// behind, so checkLeftoverKeys first waits until such locks have expired.
func (w *world) checkLeftoverKeys(calm int64) (problems []string) {
	if !w.usesDistmutex() {
		return nil
	}
	longer := time.Duration(0)
	if w.Nodes == 1 && w.Mode == modeBeyondGuarantees {
		longer = 8 * w.TTL // a clock that was set back prolongs existing keys by up to this time
	}
	// Wait for stray locks to expire. If a delayed message reaches a node that has since lost or
	// replaced its data, it creates a lock that nobody releases.
	faulty := time.Duration(calm-w.clock.Now()) + network.MaxHoldBack + w.TTL
	time.Sleep(max(w.TTL/4, faulty) + longer)
	for _, i := range w.nodesWithRole(primary) {
		left, err := withClient(w.host(i), keyTTLs)
		if err != nil {
			problems = append(problems, fmt.Sprintf("node %d at the end: %v", i, err))
		}
		since := time.Duration(w.clock.Now() - calm)
		for key, life := range left {
			switch {
			case life == -2: // the key is gone
			case !strings.Contains(key, "\x00"):
				problems = append(problems, fmt.Sprintf("node %d still has the lock %q, for %v", i, key, life))
			case life == -1 && !isPermanent(key):
				problems = append(problems, fmt.Sprintf("node %d has %q for ever", i, key))
			case strings.HasPrefix(key, "distmutex:1:line\x00") && life > queueLife+longer-since:
				problems = append(problems, fmt.Sprintf("node %d still has %q, for %v: somebody stood in it %v ago", i, key, life, queueLife-life))
			}
		}
	}
	return problems
}

// keyTTLs returns all keys with their remaining times: -1 means no expiry, and -2 that the key is
// gone.
func keyTTLs(ctx context.Context, c *goredis.Client) (map[string]time.Duration, error) {
	lives := make(map[string]*goredis.DurationCmd)
	pipe := c.Pipeline()
	scan := c.Scan(ctx, 0, "*", 1000).Iterator()
	for key := range scan.Vals(ctx) {
		lives[key] = pipe.PTTL(ctx, key)
	}
	if err := scan.Err(); err != nil || len(lives) == 0 {
		return nil, err
	}
	_, err := pipe.Exec(ctx)
	left := make(map[string]time.Duration)
	for key, life := range lives {
		left[key] = life.Val()
	}
	return left, err
}
