package mutex

import (
	"cmp"
	"container/list"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/internal/lazy"
)

const (
	// bargingWindow is how long the first waiter has to have waited before a lease is passed to it
	// directly. Until then the gate is open while it wakes, and a goroutine that comes just then may
	// pass first: waking one often takes longer than a lock is held. sync.Mutex has the same rule with
	// a millisecond, which is less fair.
	bargingWindow = 200 * time.Microsecond

	// yieldFor is how long the session does not ask for a key after its goroutines have had it for
	// Options.HandOver. Another process that was notified of the release needs a round trip to get it.
	yieldFor = time.Millisecond
)

// gate admits the goroutines of one session that want one key, one at a time and nearly first come,
// first served (see bargingWindow). It stays shut until the holder has unlocked, whatever became of
// the lease. It exists while somebody needs it.
//
// It is not a semaphore, since a holder may leave its lease there for the next one (see offer). All
// of it is guarded by Session.mu.
type gate struct {
	key     string
	refs    int       // callers, holds and idle leases that refer to it
	shut    bool      // a goroutine has passed: it asks the backend, or has the lock
	waiters list.List // of *gateWaiter, in order
	holder  *Hold     // the hold for which the gate is shut; nil while the backend is asked
	locked  *Hold     // the hold that Unlock and Current of a Leased refer to
	idle    *keeper   // the gate is open, and the next goroutine to pass takes this lease over
	yield   bool      // the next goroutine to pass lets other processes have the key first

	backendCtx *lazy.Context // of the caller that has passed and has no hold yet; Close cancels it
	outage     outage        // of this key; not guarded by Session.mu
}

// gateWaiter is a goroutine that waits at a gate.
type gateWaiter struct {
	opts    *settings
	since   time.Duration // when it came
	behind  *Hold         // the holder at that time; nil if there was none yet
	wakeUp  chan struct{} // has an element when the caller has to look at the gate again
	element *list.Element
	passed  bool  // the goroutine before it has handed over the gate, which stayed shut
	failed  error // the wait has ended with this error

	hasDeadline bool // its context has one
	passage
}

// passage is what a caller gets when it passes the gate.
type passage struct {
	previous *keeper // an idle lease that it can take over, or nil
	yield    bool    // it has to let other processes have the key first
}

// enterGate passes the gate of the key. It fails if the caller's context ends or the session is
// closed. If the caller only tries, it fails with ErrHeld, or with the error of an outage that the
// goroutine ahead is waiting out.
func (c *lockCall) enterGate() error {
	me, err := c.passOrQueue()
	if me == nil {
		return err
	}
	for h := range enclosing(c.ctx) {
		if h != me.behind {
			continue
		}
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

// passOrQueue passes the gate if it is open. Otherwise it joins the queue, and returns the waiter.
func (c *lockCall) passOrQueue() (*gateWaiter, error) {
	s, key := c.s, c.key
	if c.exported != nil {
		// Import has a gate of its own, or it would wait for the hold that it takes over.
		key = "\x00" + newOwner() // no key has a NUL byte
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.gates[key]
	if g == nil {
		g = &gate{key: key}
		s.gates[key] = g
	}
	g.refs++
	c.gate = g
	switch {
	case c.try && (g.shut || g.first() != nil): // TryLock never barges
		s.unrefGate(g)
		if failure := g.outage.failure(); failure != nil {
			return nil, fmt.Errorf("%w: %w", errBehindOutage, failure)
		}
		return nil, ErrHeld
	case !g.shut:
		c.passGate()
		return nil, nil
	case s.closed.Load(): // Close has woken the waiters already
		s.unrefGate(g)
		return nil, ErrClosed
	}
	me := &gateWaiter{opts: c.opts, since: s.clock.Elapsed(), behind: g.holder, wakeUp: make(chan struct{}, 1)}
	_, me.hasDeadline = c.ctx.Deadline()
	me.element = g.waiters.PushBack(me)
	return me, nil
}

// recheckGate passes the gate if it is open, or was kept shut for me. Otherwise the caller stays in
// the queue, or leaves it if there is an error.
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

// passGate passes the open gate, and takes the lease that waits there.
func (c *lockCall) passGate() {
	c.gate.shut = true
	c.passage = c.gate.passageWith(c.s.takeIdle(c.gate))
}

// leaveGate admits the next caller in place of this one, which got no hold. A lease that nobody
// takes over is released in the background.
func (c *lockCall) leaveGate() {
	if c.unused != nil {
		c.unused.releaseLater(c.ctx, idle)
	}
	s := c.s
	s.mu.Lock()
	if c.gaveUp != nil {
		c.gate.failWaiters(c.calledAt, c.gaveUp)
	}
	admitted := c.gate.admitNext(c.previous)
	s.unrefGate(c.gate)
	s.mu.Unlock()
	if c.previous != nil && !admitted {
		c.previous.releaseLater(c.ctx, idle)
	}
}

// register shuts the gate for h, unless the session was closed meanwhile.
func (s *Session) register(h *Hold, byLock bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Load() {
		return false
	}
	h.gate.holder, h.gate.locked, h.gate.backendCtx = h, nil, nil
	if byLock {
		h.gate.locked = h
	}
	s.leaps.holds.Add(1)
	s.watchLeaps()
	return true
}

// offer passes the lease of h, which has just ended, to the first waiter. If nobody waits and linger
// is set, it leaves the lease at the open gate. Neither happens unless Options.HandOver has time
// left. It reports whether the gate has taken the lease, and whether somebody waits for it.
func (s *Session) offer(h *Hold, now time.Duration, timeLeft, linger bool) (taken, waiting bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := h.gate
	first := g.first()
	switch {
	case s.closed.Load(), first != nil && !h.k.suits(first.opts):
		return false, false
	case !timeLeft:
		g.yield = g.yield || first != nil || h.k.opts.Linger > 0 && !h.provisional
		return false, false
	case first == nil && (!linger || g.key != h.Key()): // nobody comes to the gate of an Import
		return false, false
	case first != nil && now-first.since >= bargingWindow:
		g.admitNext(h.k)
	default:
		g.holder, g.shut, g.idle = nil, false, h.k
		g.refs++
		if first != nil {
			first.wake()
		}
	}
	s.forgetLocked(h)
	return true, first != nil
}

// endLinger takes the lease of k from its gate, unless somebody has come for it.
func (s *Session) endLinger(k *keeper) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.gates[k.key]
	return g != nil && g.idle == k && g.first() == nil && s.takeIdle(g) != nil
}

// takeIdle removes the lease that waits at the gate, if there is one. The caller has to use it or
// release it.
func (s *Session) takeIdle(g *gate) *keeper {
	k := g.idle
	if k != nil {
		g.idle = nil
		s.unrefGate(g)
	}
	return k
}

// noteOverdue notes that h is over although its holder has not unlocked it.
func (s *Session) noteOverdue(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.overdue[h.gate.key] = struct{}{}
}

// blocks reports whether overdue holds keep c from succeeding.
func (s *Session) blocks(c collector) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return c.blockedBy(s.overdue)
}

// openGate opens the gate behind h, unless another Unlock of h has done so. If the Unlock can be
// repeated, the gate remembers h for Leased.Unlock.
func (s *Session) openGate(h *Hold, repeatable bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := h.gate; g != nil && g.holder == h {
		delete(s.overdue, g.key)
		g.admitNext(nil)
	}
	if !repeatable {
		s.forgetLocked(h)
	}
}

// forget ends the time in which Leased.Unlock can repeat the Unlock of h.
func (s *Session) forget(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.gate != nil && h.gate.holder != h { // otherwise its Unlock is still to come
		s.forgetLocked(h)
	}
}

func (s *Session) forgetLocked(h *Hold) {
	g := h.gate
	if g == nil {
		return
	}
	h.gate = nil
	if g.locked == h {
		g.locked = nil
	}
	s.unrefGate(g)
}

// unrefGate deletes the gate when nothing refers to it any more.
func (s *Session) unrefGate(g *gate) {
	if g.refs--; g.refs == 0 {
		delete(s.gates, g.key)
	}
}

// current returns the hold that Lock or TryLock began, or nil.
func (s *Session) current(key string) *Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.gates[key]; g != nil && g.holder != nil {
		return g.locked
	}
	return nil
}

// takeCurrent returns the hold that Leased.Unlock ends. Of concurrent calls only one gets it.
func (s *Session) takeCurrent(key string) *Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.gates[key]
	if g == nil || g.locked == nil {
		return nil
	}
	h := g.locked
	g.locked = nil
	return h
}

// restoreCurrent undoes takeCurrent after an Unlock with an unknown outcome, so that the Unlock can
// be repeated. It does nothing if the key was locked again, or the lease has ended.
func (s *Session) restoreCurrent(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := h.gate; g != nil && g.locked == nil && g.holder == nil {
		g.locked = h
	}
}

// waitersAt returns how many goroutines wait at the gate of key.
func (s *Session) waitersAt(key string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.gates[key]; g != nil {
		return g.waiters.Len()
	}
	return 0
}

// lingers reports whether an idle lease waits at the gate of key, for the next caller to take over.
func (s *Session) lingers(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.gates[key]
	return g != nil && g.idle != nil
}

// wanted reports whether a goroutine of the session has or wants a key.
func (s *Session) wanted(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.gates[key].inUse()
}

// untilShutGate returns the keys before the first one that a goroutine of the session has or wants.
func (s *Session) untilShutGate(keys []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, key := range keys {
		if s.gates[key].inUse() {
			return keys[:i]
		}
	}
	return keys
}

// inUse reports whether a goroutine has passed the gate or waits at it. g may be nil.
func (g *gate) inUse() bool { return g != nil && (g.shut || g.first() != nil) }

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

// admitNext lets the first waiter pass with the idle lease, which may be nil. If nobody waits, it
// opens the gate and returns false.
func (g *gate) admitNext(idle *keeper) bool {
	g.holder, g.backendCtx = nil, nil
	first := g.first()
	if first == nil {
		g.shut = false
		return false
	}
	g.waiters.Remove(first.element)
	first.passed, first.passage = true, g.passageWith(idle)
	first.wake()
	return true
}

// passageWith returns what the next goroutine gets when it passes.
func (g *gate) passageWith(idle *keeper) passage {
	p := passage{idle, g.yield}
	g.yield = false
	return p
}

// failWaiters ends the wait of those whose patience is over too. They have no deadline and came
// before the last call began, so a call of their own would only take as long again.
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

// wakeAll ends the wait of all waiters, since the session is closed.
func (g *gate) wakeAll() {
	for first := g.first(); first != nil; first = g.first() {
		g.waiters.Remove(first.element)
		first.wake()
	}
}
