package mutex

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/distmutex/distmutex/internal/mask"
)

// reading is the part of a gate that exists while goroutines of the session read.
//
// Readers do not keep the gate shut. So a writer passes it, and waits at the backend, where it stops
// the new readers of all processes. Those of its own session wait behind it at the gate.
type reading struct {
	cohorts []*cohort          // whose readers have not all unlocked, oldest first
	current []currentReader    // the holds that RUnlock ends, by their limits
	overdue map[*Hold]struct{} // readers that have ended, and not unlocked
}

// currentReader is the hold of an RLock.
type currentReader struct {
	hold  *Hold
	limit time.Duration // the hold ends by then, however well its renewals go
}

// addCohort notes that c reads. The caller has passed the gate.
func (t *gateTable) addCohort(c *cohort) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := c.gate
	if g.reading == nil {
		g.reading = &reading{overdue: make(map[*Hold]struct{})}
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
	g.outlook = promising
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

// outlook is what a reader at a shut gate can expect, going by the goroutine that has passed.
type outlook uint8

const (
	keyTaken  outlook = iota // that is a writer, or a reader that was refused
	noServer                 // it is a reader whose last attempt has failed otherwise
	promising                // it is a reader that makes its first attempt, or has the key
)

// deters reports whether a reader gives up that waits only for this.
func (o outlook) deters(waits waitFor) bool {
	return o == keyTaken && waits != forHolder || o == noServer && waits == forNothing
}

// failTries ends the wait of the readers that would give up after the error of the attempt ahead.
func (t *gateTable) failTries(g *gate, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := g.outlook
	if errors.Is(err, ErrHeld) {
		g.outlook, err = keyTaken, ErrHeld
	} else {
		g.outlook, err = noServer, fmt.Errorf("%w: %w", errBehindOutage, mask.Context(err))
	}
	if g.outlook != before {
		g.fail(err, func(w *gateWaiter) bool { return g.outlook.deters(w.waits) })
	}
}

// addOverdueReader notes that a reader has ended without an Unlock.
func (t *gateTable) addOverdueReader(h *Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := h.cohort.gate
	g.reading.overdue[h], t.overdue[g.key] = struct{}{}, struct{}{}
}

// removeOverdueReader notes that such a reader has unlocked at last.
func (t *gateTable) removeOverdueReader(h *Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := h.cohort.gate
	if delete(g.reading.overdue, h); len(g.reading.overdue) == 0 {
		delete(t.overdue, g.key)
	}
}

// putCurrentReader leaves h for an RUnlock.
func (t *gateTable) putCurrentReader(h *Hold, limit time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := h.cohort.gate.reading
	i := sort.Search(len(r.current), func(i int) bool { return r.current[i].limit > limit })
	r.current = slices.Insert(r.current, i, currentReader{h, limit})
}

// takeCurrentReader returns the hold that RUnlock ends, or nil. It is one that is lost, or else the one
// with the earliest limit. Whoever calls, the readers that remain then have holds as good as their own.
func (t *gateTable) takeCurrentReader(key string) *Hold {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := t.byKey[key]
	if g == nil || g.reading == nil || len(g.reading.current) == 0 {
		return nil
	}
	r, i := g.reading, 0
	if len(r.overdue) > 0 {
		i = max(i, slices.IndexFunc(r.current, func(c currentReader) bool { _, lost := r.overdue[c.hold]; return lost }))
	}
	h := r.current[i].hold
	copy(r.current[1:], r.current[:i])
	r.current[0] = currentReader{}
	r.current = r.current[1:]
	return h
}

// The methods below expect gateTable.mu locked.

// refusesTry reports whether a caller that only tries fails at the gate. Readers are no obstacle to
// a reader, so it waits for the answer to the one that has passed.
func (g *gate) refusesTry(opts *settings, waits waitFor) bool {
	if !opts.reader {
		return g.inUse()
	}
	if !g.shut {
		return g.first() != nil
	}
	for e := g.waiters.Back(); e != nil; e = e.Prev() {
		w := e.Value.(*gateWaiter)
		if !w.opts.reader {
			return true
		}
		if w.waits != forHolder { // a try has no writer before it
			break
		}
	}
	return g.outlook.deters(waits)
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
