package cas

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"
)

const writeTimesMaxAge = 30 * time.Second

// writeTimes holds the durations of the last two successful writes, to estimate how long a write
// takes. The duration of a read would be a poor estimate, since a write may wait for a disk or for
// replicas.
type writeTimes struct {
	last, previous atomic.Int64
	lastEnded      atomic.Pointer[time.Time] // nil before the first write
}

func (w *writeTimes) note(took time.Duration) {
	before := w.last.Swap(int64(took))
	w.previous.Store(cmp.Or(before, int64(took))) // for the first write, use its own duration
	w.lastEnded.Store(new(time.Now()))
}

// estimateNext returns the expected duration of the next write, given the duration of a recent
// read.
func (w *writeTimes) estimateNext(read time.Duration) time.Duration {
	return max(read, time.Duration(w.last.Load()))
}

// usual returns the shorter of the last two durations, so that a single slow write does not count.
func (w *writeTimes) usual() time.Duration {
	return time.Duration(min(w.last.Load(), w.previous.Load()))
}

// outdated reports whether the store's speed may have changed since the last measured write.
func (w *writeTimes) outdated() bool {
	ended := w.lastEnded.Load()
	return ended != nil && w.last.Load() > 0 && time.Since(*ended) > writeTimesMaxAge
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
