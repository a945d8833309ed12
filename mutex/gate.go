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
	refs     int       // callers and holds that refer to it
	shut     bool      // a goroutine has passed: it asks the backend, or has the lock
	waiters  list.List // of *gateWaiter: goroutines that wait for it to open, in order
	holder   *Hold     // the hold for which the gate is shut; nil while the backend is asked
	locked   *Hold     // the hold that Unlock and Current of a Leased refer to
	reusable *Hold     // the gate is open, and the next one to pass takes over this hold's lease
	yield    bool      // the next one to pass lets other processes have the key first

	backendCtx *lazy.Context // of the caller that has passed and has no hold yet; Close cancels it
	outage     outage        // of this key; not under Session.mu
}

// gateWaiter is a goroutine that waits at a gate.
type gateWaiter struct {
	since   time.Duration // when it came
	behind  *Hold         // the holder at that time; nil if there was none yet
	wakeUp  chan struct{} // has an element when the caller has to look at the gate again
	element *list.Element
	passed  bool  // it has passed: the one before handed the gate over, which stayed shut
	failed  error // the wait has ended with this error

	hasDeadline bool // its context has one
	passage
}

// passage is what a caller gets from the gate when it passes.
type passage struct {
	previous *Hold // a hold that has ended, and whose lease can be taken over; nil: none
	yield    bool  // let other processes have the key first
}

// enterGate passes the gate of the key, or says why not: the end of the caller's
// context or of the session, or ErrHeld if the caller only tries.
func (c *lockCall) enterGate() error {
	me, err := c.passOrQueue()
	if me == nil {
		return err
	}
	if me.behind.ownsContext(c.ctx) {
		if passed, _ := c.recheckGate(me, errNested); passed {
			c.leaveGate()
		}
		return errNested
	}
	for {
		select {
		case <-me.wakeUp:
		case <-c.ctx.Done():
		}
		passed, err := c.recheckGate(me, c.cancelled())
		if passed && err != nil {
			c.leaveGate()
		}
		if passed || err != nil {
			return err
		}
	}
}

// passOrQueue passes the gate if it is open. Otherwise it joins the line, and returns the waiter.
func (c *lockCall) passOrQueue() (*gateWaiter, error) {
	s := c.s
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.gates[c.key]
	if g == nil {
		g = &gate{key: c.key}
		s.gates[c.key] = g
	}
	g.refs++
	c.gate = g
	switch {
	case c.try && (g.shut || g.first() != nil): // TryLock never barges
		s.unrefGate(g)
		return nil, ErrHeld
	case !g.shut:
		c.passGate()
		return nil, nil
	case s.closed.Load(): // Close has woken the waiters already
		s.unrefGate(g)
		return nil, ErrClosed
	}
	me := &gateWaiter{since: time.Since(s.clock.base), behind: g.holder, wakeUp: make(chan struct{}, 1)}
	_, me.hasDeadline = c.ctx.Deadline()
	me.element = g.waiters.PushBack(me)
	return me, nil
}

// recheckGate passes the gate if it is open, or was kept shut for me. Else the caller waits on in
// the line, or leaves it if there is an error.
func (c *lockCall) recheckGate(me *gateWaiter, err error) (passed bool, _ error) {
	s, g := c.s, c.gate
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case me.passed:
		c.passage = me.passage
		return true, err
	case me.failed != nil:
		s.unrefGate(g)
		return false, cmp.Or(err, me.failed)
	case !g.shut:
		g.waiters.Remove(me.element)
		c.passGate()
		return true, err
	case err != nil:
		g.waiters.Remove(me.element)
		s.unrefGate(g)
	}
	return false, err
}

// passGate passes the gate, which is open, with the lease that is kept there.
func (c *lockCall) passGate() {
	c.gate.shut = true
	c.passage = c.gate.passageFrom(c.s.takeKept(c.gate))
}

// leaveGate lets the next caller pass in place of this one, which got no hold.
func (c *lockCall) leaveGate() {
	s := c.s
	s.mu.Lock()
	if c.gaveUp != nil {
		c.gate.failWaiters(c.calledAt, c.gaveUp)
	}
	left := c.previous
	if c.gate.admitNext(left) {
		left = nil
	}
	s.unrefGate(c.gate)
	s.mu.Unlock()
	if left != nil {
		s.releaseLater(c.ctx, left.term.lease, nil)
	}
}

// first returns the waiter that came first, or nil.
func (g *gate) first() *gateWaiter {
	if front := g.waiters.Front(); front != nil {
		return front.Value.(*gateWaiter)
	}
	return nil
}

// wake makes the waiter check the gate again.
func (w *gateWaiter) wake() {
	select {
	case w.wakeUp <- struct{}{}:
	default: // it is being woken already
	}
}

// admitNext lets the first in line pass, and leaves it the lease of from, which
// may be nil; or it opens the gate, and returns false.
func (g *gate) admitNext(from *Hold) bool {
	g.holder, g.backendCtx = nil, nil
	first := g.first()
	if first == nil {
		g.shut = false
		return false
	}
	g.waiters.Remove(first.element)
	first.passed, first.passage = true, g.passageFrom(from)
	first.wake()
	return true
}

// passageFrom returns what the next goroutine gets when it passes.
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

// failWaiters ends the wait of those in the line whose patience is over too: they have no deadline,
// and came before the last call began, so a call of their own would only take as long again.
func (g *gate) failWaiters(called time.Duration, err error) {
	for e, next := g.waiters.Front(), (*list.Element)(nil); e != nil; e = next {
		next = e.Next()
		if c := e.Value.(*gateWaiter); !c.hasDeadline && c.since <= called {
			g.waiters.Remove(e)
			c.failed = err
			c.wake()
		}
	}
}

// wakeAll ends the wait of all in the line, since the session is closed.
func (g *gate) wakeAll() {
	for first := g.first(); first != nil; first = g.first() {
		g.waiters.Remove(first.element)
		first.wake()
	}
}

// takeKept removes the hold whose lease is kept at the gate, if there is one. The caller has to
// use or release that lease.
func (s *Session) takeKept(g *gate) *Hold {
	h := g.reusable
	if h != nil {
		g.reusable = nil
		s.forgetLocked(h)
	}
	return h
}

// unrefGate deletes the gate when no caller or hold refers to it any more.
func (s *Session) unrefGate(g *gate) {
	if g.refs--; g.refs == 0 {
		delete(s.gates, g.key)
	}
}
