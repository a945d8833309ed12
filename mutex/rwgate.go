package mutex

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/internal/mask"
)

// reading is the part of a gate that exists while goroutines of the session read.
//
// Readers do not keep the gate shut. So a writer passes it, and waits at the backend, where it stops
// the new readers of all processes. Those of its own session wait behind it at the gate.
type reading struct {
	cohorts []*cohort // whose readers have not all unlocked, oldest first
	current []*Hold   // the holds that RUnlock ends, oldest first
	overdue int       // readers that have ended, and not unlocked
}

// addCohort notes that c reads. The caller has passed the gate.
func (t *gateTable) addCohort(c *cohort) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := c.gate
	if g.reading == nil {
		g.reading = &reading{}
		g.refs++
	}
	g.reading.cohorts = append(g.reading.cohorts, c)
}

// removeCohort notes that all readers of c have unlocked.
func (t *gateTable) removeCohort(c *cohort) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := c.gate
	g.reading.cohorts = slices.DeleteFunc(g.reading.cohorts, func(other *cohort) bool { return other == c })
	if len(g.reading.cohorts) == 0 {
		g.reading = nil
		t.unref(g)
	}
}

const anyTTL time.Duration = 0

// newestCohort returns the latest cohort of g that has this TTL, or nil.
func (t *gateTable) newestCohort(g *gate, ttl time.Duration) *cohort {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.reading != nil {
		for _, c := range slices.Backward(g.reading.cohorts) {
			if ttl == anyTTL || ttl == c.ttl {
				return c
			}
		}
	}
	return nil
}

// admitReaders adds to c the readers that wait before the first writer and have its TTL. The mutex
// of its keeper is locked.
func (t *gateTable) admitReaders(c *cohort) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := c.gate
	for e := g.waiters.Front(); e != nil; {
		w := e.Value.(*gateWaiter)
		if !w.opts.reader {
			return
		}
		if e = e.Next(); w.opts.TTL == c.ttl {
			g.waiters.Remove(w.element)
			t.unref(g)
			w.passed, w.joined = true, c.add(w.opts)
			w.wake()
		}
	}
}

// failTries ends the wait of the readers that only try, since the attempt ahead of them has failed.
func (t *gateTable) failTries(g *gate, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !g.firstAttempt {
		return
	}
	g.firstAttempt = false
	if errors.Is(err, ErrHeld) {
		err = ErrHeld
	} else {
		err = fmt.Errorf("%w: %w", errBehindOutage, mask.Context(err))
	}
	g.fail(err, func(w *gateWaiter) bool { return w.try })
}

// countOverdueReaders notes that a reader has ended without an Unlock (1), or has unlocked at last (-1).
func (t *gateTable) countOverdueReaders(g *gate, change int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.reading.overdue += change; g.reading.overdue > 0 {
		t.overdue[g.key] = struct{}{}
	} else {
		delete(t.overdue, g.key)
	}
}

// putCurrentReader leaves h for an RUnlock.
func (t *gateTable) putCurrentReader(h *Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := h.cohort.gate.reading
	r.current = append(r.current, h)
}

// takeCurrentReader returns the hold that RUnlock ends, or nil. It is the oldest: whoever calls, the
// readers that remain are then covered by holds whose MaxHold ends no earlier than their own.
func (t *gateTable) takeCurrentReader(key string) (h *Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := t.byKey[key]; g != nil && g.reading != nil && len(g.reading.current) > 0 {
		r := g.reading
		h, r.current[0] = r.current[0], nil
		r.current = r.current[1:]
	}
	return h
}

// The methods below expect gateTable.mu locked.

// refusesTry reports whether a caller that only tries fails at the gate. Readers are no obstacle to
// a reader, so it waits for the answer to one that is making its first attempt.
func (g *gate) refusesTry(opts *settings) bool {
	if !opts.reader {
		return g.inUse()
	}
	if !g.shut {
		return g.first() != nil
	}
	for e := g.waiters.Back(); e != nil; e = e.Prev() {
		if w := e.Value.(*gateWaiter); !w.opts.reader || w.try { // a try has no writer before it
			return !w.try
		}
	}
	return !g.firstAttempt
}

// writers counts the writers that wait for the readers of g.
func (g *gate) writers() (n int) {
	if g.shut && g.behindReaders {
		n++
	}
	for e := g.waiters.Front(); e != nil; e = e.Next() {
		if !e.Value.(*gateWaiter).opts.reader {
			n++
		}
	}
	return n
}
