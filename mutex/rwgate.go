package mutex

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

// reading is the part of a gate that exists while goroutines of the session read.
//
// Readers do not keep the gate shut. So a writer passes it, and waits at the backend, where it stops
// the new readers of all processes. Those of its own session wait behind it at the gate.
type reading struct {
	cohorts []*cohort                   // whose readers have not all unlocked, oldest first
	current []currentReader             // the holds that RUnlock ends, by their limits
	overdue map[*lease.Section]struct{} // readers that have ended, and not unlocked
}

// currentReader is the hold of an RLock.
type currentReader struct {
	hold  *Hold
	limit time.Duration // the hold ends by then, however well its renewals go
}

// cohort is the goroutines of a session that read under one lease. It is their lease.Room.
type cohort struct {
	members lease.Cohort
	carrier *Hold // the hold on the lease itself, which no caller gets
	gate    *gate
	ttl     time.Duration // that its readers asked for
	shared  bool          // the backend lets other readers have the key too
	gone    chan struct{} // closed when all readers have unlocked, and the last has tried the release

	clearance clearance // of a shared lease; only the goroutine that has passed the gate uses it
}

// newReader returns a reader's hold that has not begun, and the request with which a cohort begins it.
func newReader(s *Session, opts *settings) (*Hold, lease.Reader) {
	h := newHold(s)
	h.reader = true
	return h, lease.Reader{Section: &h.section, Policy: &opts.Policy}
}

// admit adds the caller, which has passed the gate, and the readers behind it. It returns nil if the
// lease is not good enough for new readers.
func (c *cohort) admit(opts *settings) *Hold {
	h, reader := newReader(c.carrier.s, opts)
	if !c.members.Admit(reader) {
		return nil
	}
	return h
}

// confirmedBy reports whether a new shared lease with this token shows that the cohort's own is still good.
// With an equal token the key has had no writer in between, and was not lost.
func (c *cohort) confirmedBy(token backend.Token) bool {
	return c.shared && token != 0 && token == c.carrier.Token() && !c.clearance.contradicted()
}

func (c *cohort) table() *gateTable { return &c.carrier.s.gates }

// AdmitWaiters gives a hold to each reader that waits before the first writer, and has the cohort's TTL.
func (c *cohort) AdmitWaiters(add func(lease.Reader)) {
	t := c.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	g := c.gate
	g.outlook = promising
	for w := range g.inOrder {
		if !w.opts.Reader {
			break
		}
		if w.opts.TTL != c.ttl {
			continue
		}
		h, reader := newReader(c.carrier.s, w.opts)
		add(reader)
		g.letThrough(w, passage{gate: g, joined: h})
		t.unref(g) // for the waiter, which will not call leave
		w.wake()
	}
}

// Overdue notes that a reader has ended without an Unlock.
func (c *cohort) Overdue(reader *lease.Section) {
	t := c.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	c.gate.reading.overdue[reader] = struct{}{}
	t.overdue[c.gate.key] = struct{}{}
}

// Returned notes that such a reader has unlocked at last.
func (c *cohort) Returned(reader *lease.Section) {
	t := c.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	overdue := c.gate.reading.overdue
	delete(overdue, reader)
	if len(overdue) == 0 {
		delete(t.overdue, c.gate.key)
	}
}

// Emptied undoes addCohort, when all readers have unlocked.
func (c *cohort) Emptied() {
	t := c.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	g := c.gate
	g.reading.cohorts = slices.DeleteFunc(g.reading.cohorts, func(other *cohort) bool { return other == c })
	if len(g.reading.cohorts) == 0 {
		g.reading = nil
		t.unref(g)
	}
}

// Gone wakes the goroutine that waits for the cohort's end.
func (c *cohort) Gone() { close(c.gone) }

// addCohort notes that c reads. The caller has passed the gate.
func (t *gateTable) addCohort(c *cohort) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := c.gate
	if g.reading == nil {
		g.reading = &reading{overdue: make(map[*lease.Section]struct{})}
		g.refs++
	}
	g.reading.cohorts = append(g.reading.cohorts, c)
}

// anyTTL makes newestCohort look at all cohorts.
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

// outlook is what a reader at a shut gate can expect, going by the goroutine that has passed.
type outlook uint8

const (
	keyTaken  outlook = iota // that is a writer, or a reader that was refused
	noServer                 // it is a reader whose last attempt has failed otherwise
	promising                // it is a reader that makes its first attempt, or has the key
)

// deters reports whether a reader gives up that waits only for this.
func (o outlook) deters(waits acquire.WaitFor) bool {
	switch o {
	case keyTaken:
		return waits != acquire.ForHolder
	case noServer:
		return waits == acquire.ForNothing
	}
	return false
}

// failTries ends the wait of the readers that would give up after the error of the attempt ahead.
func (t *gateTable) failTries(g *gate, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := g.outlook
	if errors.Is(err, ErrHeld) {
		g.outlook = keyTaken
		err = ErrHeld
	} else {
		g.outlook = noServer
		err = fmt.Errorf("%w: %w", errBehindOutage, errmask.Context(err))
	}
	if g.outlook != before { // otherwise refusesTry has kept such readers out
		g.fail(err, func(w *gateWaiter) bool { return g.outlook.deters(w.waits) })
	}
}

// putCurrentReader leaves h for an RUnlock.
func (t *gateTable) putCurrentReader(h *Hold, limit time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byKey[h.Key()].reading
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
	r := g.reading
	i := 0
	if len(r.overdue) > 0 {
		i = max(slices.IndexFunc(r.current, r.isOverdue), 0)
	}
	h := r.current[i].hold

	// The gap is closed from the front. Mostly i is 0, and slices.Delete would move all other readers.
	copy(r.current[1:], r.current[:i])
	r.current[0] = currentReader{}
	r.current = r.current[1:]
	return h
}

// The methods below expect gateTable.mu locked.

func (r *reading) isOverdue(c currentReader) bool {
	_, overdue := r.overdue[&c.hold.section]
	return overdue
}

// refusesTry reports whether a caller that only tries fails at the gate. Readers are no obstacle to
// a reader, so it waits for the answer to the one that has passed.
func (g *gate) refusesTry(opts *settings, waits acquire.WaitFor) bool {
	if !opts.Reader {
		return g.inUse()
	}
	if !g.shut {
		return g.first() != nil
	}
	// A writer anywhere in the queue comes first.
	for e := g.waiters.Back(); e != nil; e = e.Prev() {
		w := e.Value.(*gateWaiter)
		if !w.opts.Reader {
			return true
		}
		if w.waits != acquire.ForHolder { // a try has no writer before it
			break
		}
	}
	return g.outlook.deters(waits)
}

// writers counts the writers that wait for the readers of g.
func (g *gate) writers() (n int) {
	if g.shut && g.behindReaders { // it waits at the backend
		n++
	}
	for w := range g.inOrder {
		if !w.opts.Reader {
			n++
		}
	}
	return n
}
