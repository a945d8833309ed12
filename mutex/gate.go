package mutex

import (
	"cmp"
	"container/list"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/lazy"
)

// bargingWindow is the waiting time after which a lease is passed directly to the first waiter. Until
// then the gate is open while that waiter wakes, and a goroutine that comes just then may pass first:
// waking one often takes longer than a lock is held. sync.Mutex has the same rule with a millisecond,
// which is less fair.
const bargingWindow = 200 * time.Microsecond

// gateTable has the gates of one session. A goroutine calls enter, and then leave if it gets no hold.
// Otherwise its keeper calls register, and at the end of the hold offer or open.
//
// mu may be locked after a keeper's mutex, and never before it.
type gateTable struct {
	clock  *clock.Clock
	closed func() bool // of the session; true before close is called

	mu      sync.Mutex // guards the gates, their waiters and Hold.gate too
	byKey   map[string]*gate
	overdue map[string]struct{} // the gates that are shut for a hold that is over
}

// gate admits the goroutines of one session that want one key, one at a time and nearly first come,
// first served (see bargingWindow). It stays shut until the holder has unlocked, whatever became of
// the lease. It exists while somebody needs it.
//
// It is not a semaphore, since a holder may leave its lease there for the next one (see offer).
type gate struct {
	key     string
	refs    int       // callers, holds and idle leases that refer to it
	shut    bool      // a goroutine has passed: it asks the backend, or has the lock
	waiters list.List // of *gateWaiter, in order
	holder  *Hold     // the hold for which the gate is shut; nil while the backend is asked
	locked  *Hold     // the hold that Unlock and Current of a Leased refer to
	idle    *keeper   // the gate is open, and the next goroutine to pass takes this lease over
	yield   bool      // the next goroutine to pass lets other processes have the key first

	reading       *reading // nil unless goroutines of the session read (rwgate.go)
	outlook       outlook  // for readers, from the goroutine that has passed
	behindReaders bool     // it is a writer, and passed while goroutines of the session read

	backendCtx *lazy.Context // of the caller that has passed and has no hold yet; close cancels it
	outage     outage        // of this key; needs no lock
}

// gateWaiter is a goroutine that waits at a gate.
type gateWaiter struct {
	opts        *settings
	since       time.Duration // when it came
	hasDeadline bool          // its context has one
	waits       waitFor       // only a reader can be here without waiting for a holder
	wakeUp      chan struct{} // has an element when the caller has to look at the gate again
	element     *list.Element

	passed bool  // it has passed the gate, and has its inheritance
	failed error // the wait has ended with this error
	inheritance
}

// inheritance is what the last holder has left for the goroutine that passes the gate.
type inheritance struct {
	previous *keeper // an idle lease that it can take over, or nil
	yield    bool    // it has to let other processes have the key first
	joined   *Hold   // instead of passing, a reader has got this hold from the reader ahead
	readers  bool    // it is a writer, and goroutines of the session still read
}

// enter passes the gate of key, which it returns even after an error. It fails if ctx ends or the
// session is closed. A caller that only tries fails with ErrHeld, or with the error of an outage that
// the goroutine ahead is waiting out.
func (t *gateTable) enter(ctx context.Context, key string, opts *settings, waits waitFor) (*gate, inheritance, error) {
	g, got, me, err := t.passOrQueue(ctx, key, opts, waits)
	if me == nil {
		return g, got, err
	}
	passed := false
	for !passed && err == nil {
		select {
		case <-me.wakeUp:
		case <-ctx.Done():
		}
		if err = ctx.Err(); t.closed() {
			err = ErrClosed
		}
		passed, err = t.recheck(g, me, err)
	}
	if me.joined != nil {
		err = nil // the hold came first
	}
	if passed && err != nil {
		t.leave(ctx, g, me.previous)
	}
	return g, me.inheritance, err
}

// passOrQueue passes the gate if it is open. Otherwise it joins the queue, and returns the waiter.
func (t *gateTable) passOrQueue(ctx context.Context, key string, opts *settings, waits waitFor) (g *gate, _ inheritance, me *gateWaiter, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g = t.byKey[key]; g == nil {
		g = &gate{key: key}
		t.byKey[key] = g
	}
	switch {
	case waits != forHolder && g.refusesTry(opts, waits): // TryLock never barges
		err = ErrHeld
		if failure := g.outage.failure(); failure != nil {
			err = fmt.Errorf("%w: %w", errBehindOutage, failure)
		}
	case !g.shut && (!opts.reader || g.first() == nil): // nor does a reader
		g.refs++
		return g, t.pass(g, opts), nil, nil
	case t.closed(): // nobody would wake it
		err = ErrClosed
	default:
		g.refs++
		me = &gateWaiter{opts: opts, since: t.clock.Elapsed(), waits: waits, wakeUp: make(chan struct{}, 1)}
		_, me.hasDeadline = ctx.Deadline()
		me.element = g.waiters.PushBack(me)
	}
	return g, inheritance{}, me, err
}

// recheck passes the gate if it is open, or was kept shut for me. Otherwise the caller stays in the
// queue, or leaves it if there is an error.
func (t *gateTable) recheck(g *gate, me *gateWaiter, err error) (passed bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch err = cmp.Or(err, me.failed); {
	case me.passed:
	case !g.shut && me.failed == nil:
		g.waiters.Remove(me.element)
		me.passed, me.inheritance = true, t.pass(g, me.opts)
	case err != nil:
		g.waiters.Remove(me.element)
		t.unref(g)
	}
	return me.passed, err
}

// untilClosed returns a context for calls of the backend that ends with parent, and when the session
// is closed. Finding it at the gate is much cheaper than context.AfterFunc.
func (t *gateTable) untilClosed(parent context.Context, g *gate) *lazy.Context {
	ctx := lazy.WithCancel(parent)
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.backendCtx = ctx; t.closed() {
		ctx.Cancel(ErrClosed)
	}
	return ctx
}

// failWaiters ends the wait of those whose patience is over too. They have no deadline and came
// before the last call began, so a call of their own would only take as long again.
func (t *gateTable) failWaiters(g *gate, called time.Duration, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g.fail(err, func(w *gateWaiter) bool { return !w.hasDeadline && w.since <= called })
}

// leave admits the next caller in place of one that got no hold. If nobody takes over the inherited
// lease, which may be nil, it is released in the background.
func (t *gateTable) leave(ctx context.Context, g *gate, inherited *keeper) {
	t.mu.Lock()
	admitted := g.admitNext(inherited)
	t.unref(g)
	t.mu.Unlock()
	if inherited != nil && !admitted {
		inherited.releaseLater(ctx, idle)
	}
}

// register shuts the gate for h, unless the session was closed meanwhile.
func (t *gateTable) register(h *Hold, kind holdKind) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed() {
		return false
	}
	if h.k.opts.reader {
		h.gate = nil // the gate knows its cohort instead
		return true
	}
	h.gate.holder, h.gate.locked, h.gate.backendCtx = h, nil, nil
	if kind == currentHold {
		h.gate.locked = h
	}
	return true
}

// offer passes the lease of h, which has just ended, to the first waiter. If nobody waits and linger
// is set, it leaves the lease at the open gate. Neither happens unless Options.HandOver has time
// left. It reports whether the gate has taken the lease, and whether somebody waits for it.
func (t *gateTable) offer(h *Hold, now time.Duration, timeLeft, linger bool) (taken, waiting bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := h.gate
	first := g.first()
	switch {
	case t.closed(), first != nil && (first.opts.reader || !h.k.suits(first.opts)):
		return false, false
	case !timeLeft:
		g.yield = g.yield || first != nil || h.k.opts.Linger > 0 && !h.provisional
		return false, false
	case first == nil && (!linger || g.key != h.Key()): // nobody comes to a gate that is not the key's own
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
	t.detach(h)
	return true, first != nil
}

// endLinger takes the lease of k from its gate, unless somebody has come for it.
func (t *gateTable) endLinger(k *keeper) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := t.byKey[k.key]
	return g != nil && g.idle == k && g.first() == nil && t.takeIdle(g) != nil
}

// noteOverdue notes that h is over although its holder has not unlocked it.
func (t *gateTable) noteOverdue(h *Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h.gate != nil { // readers are counted one by one
		t.overdue[h.gate.key] = struct{}{}
	}
}

// open opens the gate behind h, unless another Unlock of h has done so. If the Unlock can be
// repeated, the gate remembers h for Leased.Unlock.
func (t *gateTable) open(h *Hold, repeatable bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := h.gate; g != nil && g.holder == h {
		delete(t.overdue, g.key)
		g.admitNext(nil)
	}
	if h.gate != nil && !repeatable {
		t.detach(h)
	}
}

// forget ends the time in which Leased.Unlock can repeat the Unlock of h.
func (t *gateTable) forget(h *Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h.gate != nil && h.gate.holder != h { // otherwise its Unlock is still to come
		t.detach(h)
	}
}

// takeCurrent returns the hold that Leased.Unlock ends, or nil. Of concurrent calls only one gets it.
func (t *gateTable) takeCurrent(key string) (h *Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := t.byKey[key]; g != nil {
		h, g.locked = g.locked, nil
	}
	return h
}

// restoreCurrent undoes takeCurrent after an Unlock with an unknown outcome, so that the Unlock can
// be repeated. It does nothing if the key was locked again, or the lease has ended.
func (t *gateTable) restoreCurrent(h *Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := h.gate; g != nil && g.locked == nil && g.holder == nil {
		g.locked = h
	}
}

// gateState is a snapshot of one gate.
type gateState struct {
	current *Hold // the hold that Lock or TryLock began, or nil
	waiters int   // while goroutines read, only the writers
	inUse   bool  // a goroutine has passed the gate, waits at it, or reads
	lingers bool  // an idle lease waits for the next caller
}

func (t *gateTable) state(key string) (s gateState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := t.byKey[key]; g != nil {
		if s = (gateState{nil, g.waiters.Len(), g.inUse(), g.idle != nil}); g.holder != nil {
			s.current = g.locked
		}
		if g.reading != nil {
			s.waiters = g.writers()
		}
	}
	return s
}

// overdueKeys returns the keys whose holds are over, but not unlocked.
func (t *gateTable) overdueKeys() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.overdue))
}

// holders returns the holds for which gates are shut, and the carriers of cohorts.
func (t *gateTable) holders() (holds []*Hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range t.byKey {
		if g.holder != nil {
			holds = append(holds, g.holder)
		}
		if g.reading != nil {
			for _, c := range g.reading.cohorts {
				holds = append(holds, c.carrier)
			}
		}
	}
	return holds
}

// close wakes all waiters, and returns the contexts that untilClosed has made. It drops the idle
// leases, which Session.Close finds among its keepers.
func (t *gateTable) close() (calls []*lazy.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range t.byKey {
		for first := g.first(); first != nil; first = g.first() {
			g.waiters.Remove(first.element)
			first.wake()
		}
		if g.backendCtx != nil {
			calls = append(calls, g.backendCtx)
		}
		t.takeIdle(g)
	}
	return calls
}

// The methods below expect mu locked.

// pass shuts an open gate behind the caller, which inherits the lease that waits there.
func (t *gateTable) pass(g *gate, opts *settings) inheritance {
	g.shut = true
	return g.bequeath(t.takeIdle(g), opts)
}

// takeIdle removes the lease that waits at the gate, if there is one. The caller has to use it or
// release it.
func (t *gateTable) takeIdle(g *gate) *keeper {
	k := g.idle
	if k != nil {
		g.idle = nil
		t.unref(g)
	}
	return k
}

// detach drops the references between h and its gate.
func (t *gateTable) detach(h *Hold) {
	if h.gate.locked == h {
		h.gate.locked = nil
	}
	t.unref(h.gate)
	h.gate = nil
}

// unref deletes the gate when nothing refers to it any more.
func (t *gateTable) unref(g *gate) {
	if g.refs--; g.refs == 0 {
		delete(t.byKey, g.key)
	}
}

func (g *gate) inUse() bool { return g.shut || g.first() != nil || g.reading != nil }

// first returns the waiter that came first, or nil.
func (g *gate) first() *gateWaiter {
	if front := g.waiters.Front(); front != nil {
		return front.Value.(*gateWaiter)
	}
	return nil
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
	first.passed, first.inheritance = true, g.bequeath(idle, first.opts)
	first.wake()
	return true
}

// bequeath returns the inheritance of the goroutine that passes now.
func (g *gate) bequeath(idle *keeper, opts *settings) (next inheritance) {
	g.outlook, g.behindReaders = keyTaken, !opts.reader && g.reading != nil
	if opts.reader {
		g.outlook = promising
	}
	next, g.yield = inheritance{previous: idle, yield: g.yield, readers: g.behindReaders}, false
	return next
}

// fail ends the wait of the chosen waiters.
func (g *gate) fail(err error, chosen func(*gateWaiter) bool) {
	for e, next := g.waiters.Front(), (*list.Element)(nil); e != nil; e = next {
		next = e.Next()
		if w := e.Value.(*gateWaiter); chosen(w) {
			g.waiters.Remove(e)
			w.failed = err
			w.wake()
		}
	}
}

// wake makes the waiter check the gate again.
func (w *gateWaiter) wake() {
	select {
	case w.wakeUp <- struct{}{}:
	default: // it is being woken already
	}
}
