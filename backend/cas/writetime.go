package cas

import (
	"sync"
	"time"
)

// writeTimes measures a client's successful writes. A read says little about them, since a write may
// wait for a disk or for replicas.
type writeTimes struct {
	mu           sync.Mutex
	last, before time.Duration
}

func (w *writeTimes) add(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.before = w.last
	w.last = took
}

// likely returns the time that the next write should take, given that of a recent read. It takes the
// shorter of the last two writes, so that a single stall does not count.
func (w *writeTimes) likely(read time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(read, min(w.last, w.before))
}
