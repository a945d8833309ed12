package cas

import (
	"cmp"
	"sync"
	"time"
)

// writeTimes has the durations of the last two successful writes. A read says little about them, since a
// write may wait for a disk or for replicas.
type writeTimes struct {
	mu           sync.Mutex
	last, before time.Duration
	ended        time.Time // of the last
}

func (w *writeTimes) note(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.before = cmp.Or(w.last, took) // the first write has none before it
	w.last = took
	w.ended = time.Now()
}

// next returns the time that the next write should take, given that of a recent read.
func (w *writeTimes) next(read time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(read, w.last)
}

// usual returns the shorter of the two, so that one stall does not count, and the age of that knowledge.
func (w *writeTimes) usual() (took, age time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return min(w.last, w.before), time.Since(w.ended)
}
