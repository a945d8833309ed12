package cas

import (
	"cmp"
	"context"
	"sync"
	"time"
)

const writeTimesMaxAge = 30 * time.Second

// writeTimes holds the durations of the last two successful writes, to estimate how long a write
// takes. The duration of a read would be a poor estimate, since a write may wait for a disk or for
// replicas.
type writeTimes struct {
	mu             sync.Mutex
	last, previous time.Duration
	lastEnded      time.Time
}

func (w *writeTimes) note(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.previous = cmp.Or(w.last, took) // for the first write, use its own duration
	w.last = took
	w.lastEnded = time.Now()
}

// estimateNext returns the expected duration of the next write, given the duration of a recent
// read.
func (w *writeTimes) estimateNext(read time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(read, w.last)
}

// usual returns the shorter of the last two durations, so that a single slow write does not count.
func (w *writeTimes) usual() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return min(w.last, w.previous)
}

// outdated reports whether the last measured write is older than writeTimesMaxAge, so that the
// store's speed may have changed since.
func (w *writeTimes) outdated() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.last > 0 && time.Since(w.lastEnded) > writeTimesMaxAge
}

// measureWrite makes a dummy write, to measure how long writes take now. It writes an open barrier
// record that belongs to no lock, and so disturbs no other call.
//
// A refused Acquire writes nothing. So without measureWrite, a client that never waits would not
// learn that a slow store has recovered.
func (c *call) measureWrite(ctx context.Context) {
	via := c.newCall(c.op, barrierPrefix+digest(controlKey))
	s, err := via.readOptional(ctx)
	if err != nil {
		return
	}
	s.note = barrierNote(barrier{since: s.now, until: s.now})
	s.markUsedFor(minBarrierLength)
	// Ignore a failure: the earlier measurements stay in use, and the next try measures again.
	_ = via.writeOptional(ctx, s)
}
