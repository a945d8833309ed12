package mutex

import (
	"sync"
	"time"
)

// leaseTimer calls tick of the hold that has a lease now. It passes from hold to hold with the
// lease, and keeps running: a new timer for each hold took half the time of a hand-over.
//
// If no hold comes of a hand-over, it fires once more for the last one, which does nothing.
type leaseTimer struct {
	mu    sync.Mutex
	timer *time.Timer
	hold  *Hold
	due   time.Duration // the time that adopt has set; zero: the timer has fired, or was reset or stopped
}

// adopt gives the timer to h, and makes sure that it fires at the given time or before. It reads the
// clock itself, since a slow observer may have run after the caller's reading.
func (t *leaseTimer) adopt(h *Hold, at time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hold = h
	if t.due != 0 && t.due <= at {
		return
	}
	t.due = at
	if wait := max(at-time.Since(h.s.clock.base), 1); t.timer == nil {
		t.timer = time.AfterFunc(wait, t.fire)
	} else {
		t.timer.Reset(wait)
	}
}

// reset makes the timer fire after wait. Only the hold that has the lease may call reset or stop.
//
// What is due at once does without the timer: in a bubble of testing/synctest, Go 1.26 runs
// such a timer within Reset, and crashed there under -race.
func (t *leaseTimer) reset(wait time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.due = 0
	if wait <= 0 {
		go t.fire()
	} else {
		t.timer.Reset(wait)
	}
}

func (t *leaseTimer) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.due = 0
	t.timer.Stop()
}

func (t *leaseTimer) fire() {
	t.mu.Lock()
	h := t.hold
	t.due = 0
	t.mu.Unlock()
	h.tick()
}
