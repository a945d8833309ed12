package mutex

import (
	"time"

	"github.com/distmutex/distmutex/mutex/internal/lease"
)

// bargingWindow is the waiting time after which a lease is passed directly to the first waiter. Until
// then the gate is open while that waiter wakes, and a goroutine that comes just then may pass first:
// waking one often takes longer than a lock is held. sync.Mutex has the same rule with a millisecond,
// which is less fair.
const bargingWindow = 200 * time.Microsecond

// seat is the lease.Seat of a hold: through it, the keeper of the lease shuts and opens the hold's gate. The
// carrier of a cohort has no gate, and its lease is never offered.
type seat struct{ h *Hold }

func (s seat) table() *gateTable { return &s.h.s.gates }

// Shut keeps the gate shut for the hold, unless the session was closed meanwhile.
func (s seat) Shut() bool {
	t := s.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.work.Closed() {
		return false
	}
	g := s.h.gate
	if g == nil {
		return true
	}
	g.holder = s.h
	g.backendCtx = nil
	g.locked = nil // an earlier Leased.Unlock can't be repeated any more
	if s.h.current {
		g.locked = s.h
	}
	return true
}

// Overdue notes that the hold is over although its holder has not unlocked it.
func (s seat) Overdue() {
	t := s.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := s.h.gate; g != nil {
		t.overdue[g.key] = struct{}{}
	}
}

// Offer passes the lease to the first waiter, or leaves it at the open gate if it may linger.
func (s seat) Offer(o lease.Offer) lease.Answer {
	t := s.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	g := s.h.gate
	first := g.first()
	awaited := first != nil
	ownGate := g.key == s.h.Key() // nobody comes to the gate of an Import

	switch {
	case t.work.Closed():
		return lease.Declined
	case awaited && !first.opts.CanFollow(o.Policy):
		return lease.Declined
	case o.TurnIsOver:
		if awaited || o.WouldLinger { // the session would ask again before any other process could
			g.yield = true
		}
		return lease.Declined

	case awaited:
		if o.Now-first.since >= bargingWindow {
			g.admitNext(o.Lease)
		} else {
			g.openWith(o.Lease)
			first.wake()
		}
		s.detach()
		return lease.Awaited
	case o.MayLinger && ownGate:
		g.openWith(o.Lease)
		s.detach()
		return lease.Lingers
	}
	return lease.Declined
}

// Open opens the gate behind the hold, unless another Unlock of it has done so. If the Unlock can be
// repeated, the gate remembers the hold for Leased.Unlock.
func (s seat) Open(repeatable bool) {
	t := s.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	g := s.h.gate
	if g == nil {
		return
	}
	if g.holder == s.h {
		delete(t.overdue, g.key)
		g.admitNext(nil)
	}
	if !repeatable {
		s.detach()
	}
}

// Forget ends the time in which Leased.Unlock can repeat the Unlock of the hold.
func (s seat) Forget() {
	t := s.table()
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := s.h.gate; g != nil && g.holder != s.h { // otherwise its Unlock is still to come
		s.detach()
	}
}

// detach drops the references between the hold and its gate. gateTable.mu is locked.
func (s seat) detach() {
	g := s.h.gate
	if g.locked == s.h {
		g.locked = nil
	}
	s.table().unref(g)
	s.h.gate = nil
}
