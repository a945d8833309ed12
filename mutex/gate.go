package mutex

import (
	"cmp"
	"container/list"
	"time"

	"github.com/distmutex/distmutex/internal/lazy"
)

// gate lets the goroutines of one session that want one key through, one at a time, nearly
// first come, first served (see bargingWindow). It stays shut until the holder has unlocked,
// whatever became of the lease. It exists while somebody needs it.
//
// It is not a semaphore, since whoever unlocks may leave a lease there (see Hold.handOff).
// All of it is under Session.mu.
type gate struct {
	key      string
	users    int       // callers and holds that refer to it
	shut     bool      // a goroutine has passed: it asks the backend, or has the lock
	callers  list.List // of *caller: goroutines that wait for it to open, in order
	holder   *Hold     // the hold for which the gate is shut; nil while the backend is asked
	locked   *Hold     // the hold that Unlock and Current of a Leased refer to
	reusable *Hold     // the gate is open, and the next one to pass takes over this hold's lease
	yield    bool      // the next one to pass lets other processes have the key first

	calls  *lazy.Context // of the caller that has passed and has no hold yet; Close ends it
	outage outage        // that of this key; not under mu
}

// caller is a goroutine that waits at a gate.
type caller struct {
	since  time.Duration // when it came
	behind *Hold         // the holder at that time; nil if there was none yet
	news   chan struct{} // has an element when the caller has to look at the gate again
	place  *list.Element
	passed bool  // it has passed: the one before handed the gate over, which stayed shut
	failed error // the wait has ended with this error

	deadline bool // its context has one
	passage
}

// passage is what a caller gets from the gate when it passes.
type passage struct {
	from  *Hold // a hold that has ended, and whose lease can be taken over; nil: none
	yield bool  // let other processes have the key first
}

// enter passes the gate of the key, or says why not: the end of the caller's
// context or of the session, or ErrHeld if the caller only tries.
func (c *lockCall) enter() error {
	me, err := c.arrive()
	if me == nil {
		return err
	}
	if me.behind.belongs(c.ctx) {
		if passed, _ := c.look(me, errNested); passed {
			c.leave()
		}
		return errNested
	}
	for {
		select {
		case <-me.news:
		case <-c.ctx.Done():
		}
		passed, err := c.look(me, c.over())
		if passed && err != nil {
			c.leave()
		}
		if passed || err != nil {
			return err
		}
	}
}

// arrive passes the gate if it is open. If it returns a caller, that waits in the line.
func (c *lockCall) arrive() (*caller, error) {
	s := c.s
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.gates[c.key]
	if g == nil {
		g = &gate{key: c.key}
		s.gates[c.key] = g
	}
	g.users++
	c.gate = g
	switch {
	case c.try && (g.shut || g.first() != nil): // TryLock never barges
		s.drop(g)
		return nil, ErrHeld
	case !g.shut:
		c.pass()
		return nil, nil
	case s.closed.Load(): // nobody would be told any more
		s.drop(g)
		return nil, ErrClosed
	}
	me := &caller{since: time.Since(s.meter.base), behind: g.holder, news: make(chan struct{}, 1)}
	_, me.deadline = c.ctx.Deadline()
	me.place = g.callers.PushBack(me)
	return me, nil
}

// look passes the gate if it is open, or was kept shut for me. Else the caller waits on in
// the line, or leaves it if there is an error.
func (c *lockCall) look(me *caller, err error) (passed bool, _ error) {
	s, g := c.s, c.gate
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case me.passed:
		c.passage = me.passage
		return true, err
	case me.failed != nil:
		s.drop(g)
		return false, cmp.Or(err, me.failed)
	case !g.shut:
		g.callers.Remove(me.place)
		c.pass()
		return true, err
	case err != nil:
		g.callers.Remove(me.place)
		s.drop(g)
	}
	return false, err
}

// pass passes the gate, which is open, with the lease that is kept there.
func (c *lockCall) pass() {
	c.gate.shut = true
	c.passage = c.gate.passageFrom(c.s.unkeep(c.gate))
}

// leave lets the next caller pass in place of this one, which got no hold.
func (c *lockCall) leave() {
	s := c.s
	s.mu.Lock()
	if c.gaveUp != nil {
		c.gate.giveUp(c.called, c.gaveUp)
	}
	left := c.from
	if c.gate.next(left) {
		left = nil
	}
	s.drop(c.gate)
	s.mu.Unlock()
	if left != nil {
		s.releaseLater(c.ctx, left.term.lease, nil)
	}
}

// first is who has waited longest, or nil.
func (g *gate) first() *caller {
	if front := g.callers.Front(); front != nil {
		return front.Value.(*caller)
	}
	return nil
}

// wake tells a caller that there is something to see.
func (c *caller) wake() {
	select {
	case c.news <- struct{}{}:
	default: // it was told, and has not looked yet
	}
}

// next lets the first in line pass, and leaves it the lease of from, which
// may be nil; or it opens the gate, and returns false.
func (g *gate) next(from *Hold) bool {
	g.holder, g.calls = nil, nil
	first := g.first()
	if first == nil {
		g.shut = false
		return false
	}
	g.callers.Remove(first.place)
	first.passed, first.passage = true, g.passageFrom(from)
	first.wake()
	return true
}

// passageFrom is what the next caller finds who passes.
func (g *gate) passageFrom(from *Hold) passage {
	p := passage{from, g.yield}
	g.yield = false
	return p
}

// keep opens the gate, and keeps the lease of h there for whoever passes next.
func (g *gate) keep(h *Hold) {
	g.holder, g.shut, g.reusable = nil, false, h
	if g.locked == h {
		g.locked = nil
	}
}

// giveUp ends the wait of those in the line whose patience is over too: they have no deadline,
// and came before the last call began, so a call of their own would only take as long again.
func (g *gate) giveUp(called time.Duration, err error) {
	for place, next := g.callers.Front(), (*list.Element)(nil); place != nil; place = next {
		next = place.Next()
		if c := place.Value.(*caller); !c.deadline && c.since <= called {
			g.callers.Remove(place)
			c.failed = err
			c.wake()
		}
	}
}

// sendHome ends the wait of all in the line, since the session is closed.
func (g *gate) sendHome() {
	for first := g.first(); first != nil; first = g.first() {
		g.callers.Remove(first.place)
		first.wake()
	}
}

// unkeep takes what the gate keeps off it: its release is up to whoever does so.
func (s *Session) unkeep(g *gate) *Hold {
	h := g.reusable
	if h != nil {
		g.reusable = nil
		h.timer.Stop()
		s.forgetLocked(h)
	}
	return h
}

// drop says that a caller or a hold does not need the gate any more.
func (s *Session) drop(g *gate) {
	if g.users--; g.users == 0 {
		delete(s.gates, g.key)
	}
}
