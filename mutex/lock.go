package mutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/mask"
	"github.com/distmutex/distmutex/internal/sleep"
)

// request says which lock a caller wants, and how.
type request struct {
	key        string
	opts       *settings
	waits      waitFor
	kind       holdKind
	unobserved bool  // don't tell the observer
	oneOfMany  bool  // of a Group or a Semaphore, which may do without a slot that the caller holds
	via        route // nil: Acquire goes straight to the backend

	onAttempt func(error) // if set, gets the error when the backend is unavailable, and nil when it answers
	onRetry   func(error) // if set, gets the error of any other attempt that is repeated after a pause
}

// waitFor says what a call waits for.
type waitFor uint8

const (
	forHolder  waitFor = iota // the lock's holder, and a server that is unavailable
	forServer                 // only the server
	forNothing                // it makes one attempt
)

func (w waitFor) unless(try bool) waitFor {
	if try {
		return forNothing
	}
	return w
}

func (r *request) try() bool { return r.waits != forHolder }

// holdKind says who gets a hold.
type holdKind uint8

const (
	handleHold      holdKind = iota // the caller
	currentHold                     // the gate, where Leased.Unlock finds it
	provisionalHold                 // nobody yet: see keeper.deliver
)

// route takes the Acquires of one call to the backend in another way than directly.
type route interface {
	// acquire is Backend.Acquire. If again is set, the route asks for another attempt, and has paused.
	acquire(ctx context.Context, want backend.Lease, onRetry func(error)) (got backend.Lease, again bool, err error)

	// leave tells the route not to wait for an Acquire of this call.
	leave()
}

// lock gets the lock of a key, or says why not.
func (s *Session) lock(ctx context.Context, r request) (*Hold, error) {
	return s.admit(ctx, &r, func(ctx context.Context) (*Hold, error) {
		if err := s.checkNesting(ctx, &r); err != nil {
			return nil, withKey("lock", r.key, err)
		}
		if r.opts.reader {
			return s.read(ctx, r)
		}
		c := lockCall{request: r, s: s, ctx: ctx}
		return c.run(r.key, c.obtain)
	})
}

// checkNesting refuses a request that would wait for a hold with which ctx ends.
func (s *Session) checkNesting(ctx context.Context, r *request) error {
	if r.oneOfMany {
		return nil
	}
	for h := range enclosing(ctx) {
		switch {
		case h.k.s != s || h.Key() != r.key:
		case h.cohort == nil:
			return errNested
		case !r.opts.reader:
			return errUpgrade
		}
	}
	return nil
}

// admit checks a request, and calls get as work that Close waits for and that the observer sees.
func (s *Session) admit(ctx context.Context, r *request, get func(context.Context) (*Hold, error)) (*Hold, error) {
	if err := cmp.Or(backend.ValidateKey(r.key), r.opts.err); err != nil {
		return nil, err
	}
	if !s.work.Begin() {
		return nil, withKey("lock", r.key, ErrClosed)
	}
	defer s.work.End()
	if r.unobserved || s.observer == nil {
		return get(ctx)
	}
	return observeLock(ctx, s, Event{Op: OpLock, Key: r.key, Try: r.try(), Reader: r.opts.reader}, get)
}

// lockCall is one call of Lock. These are its steps:
//
//	run
//	  gateTable.enter  waits for other goroutines of the session (gate.go)
//	  takeOver         reuses the lease that the last one left, if any; or else
//	  attempts         repeats until there is a hold:
//	    acquire        calls Backend.Acquire; attempt.go says with which owner
//	    wait           calls the backend's Wait: after ErrHeld, or at once in a streak (contention.go)
//	    waitOutOutage  after other errors, pauses or gives up (patience.go)
//	  acceptGrant      gives the lease to a keeper, which begins the hold (keeper.go)
//
// If no hold comes of it, whatever the backend may have granted is released. A reader takes the
// same steps, and then shares the lease with others (rwlock.go).
//
// Acquire and Wait go on in backend/redis/protocol.go for one server, and in
// backend/quorum/acquire.go for several.
type lockCall struct {
	request
	s   *Session
	ctx context.Context // the caller's

	gate *gate
	inheritance

	want     backend.Lease // the request of this attempt
	start    clock.Moment  // want.Start by the session's clock
	state    attemptState  // what it may have left on a server
	inQueue  bool          // Wait may have left a place in the queue, or a grant; Release undoes both
	calledAt time.Duration // when the last call of the backend began, by the session's clock
	unused   *keeper       // a lease that yielded no hold; it is released before the next attempt

	shared      bool  // the last grant was a shared lease, or readers have refused the last attempt
	overtook    bool  // it came while readers of the session had not unlocked, so it is unused
	contended   bool  // another was seen to hold the lock
	queued      bool  // Wait has granted the lock, or says that the caller was in a queue
	unseen      bool  // Wait has said that new readers pass the caller
	shortWaits  int   // Waits in a row that returned nearly at once
	splits      int   // split votes so far
	lateGrants  int   // grants that came after their term
	failures    int   // calls that found the backend unavailable
	gaveUp      error // the last error, if Options.Patience is over
	lastFailure error // why the backend is unavailable; nil once it has answered
	waitPolicy  backoff.BackOff
}

// run passes a gate, and has obtain get a hold behind it. If that fails, the next goroutine can pass.
func (c *lockCall) run(gateKey string, obtain func() (*Hold, error)) (h *Hold, err error) {
	if err := c.ctx.Err(); err != nil {
		return nil, c.callerError(err) // nothing is sent
	}
	if c.gate, c.inheritance, err = c.s.gates.enter(c.ctx, gateKey, c.opts, c.waits); err != nil {
		c.lastFailure = c.gate.outage.failure()
		c.contended = c.lastFailure == nil // in an outage the goroutine ahead has no lock either
		return nil, c.callerError(err)
	}
	if c.joined != nil {
		return c.joined, nil
	}
	defer func() {
		if h == nil || c.opts.reader { // the backend may have panicked
			c.leaveGate()
		}
	}()
	if h, err = obtain(); err == nil {
		return h, nil
	}
	if c.state != fresh || c.inQueue {
		c.abandonAttempt()
	}
	return nil, c.callerError(err)
}

// leaveGate gives up the place of a reader, or of a call that got no hold, and any unused lease.
func (c *lockCall) leaveGate() {
	if c.unused != nil {
		c.unused.releaseLater(c.ctx, idle)
	}
	if c.gaveUp != nil {
		c.s.gates.failWaiters(c.gate, c.calledAt, c.gaveUp)
	}
	c.s.gates.leave(c.ctx, c.gate, c.previous)
}

// obtain takes over the lease that the last holder has left, or else asks the backend.
func (c *lockCall) obtain() (*Hold, error) {
	if c.previous != nil {
		if c.via != nil {
			c.via.leave()
		}
		if h, err := c.takeOver(); h != nil || err != nil {
			return h, err
		}
	}
	return c.attempts()
}

// takeOver begins a hold on the lease that the last holder left at the gate. It returns nil and nil
// if that lease is not good enough.
func (c *lockCall) takeOver() (*Hold, error) {
	k := c.previous
	c.previous, c.unused = nil, k
	if c.opts.reader || !k.suits(c.opts) {
		return nil, c.cancelled()
	}
	h, err := k.begin(&c.request, c.gate, nil)
	if err == errNoToken && c.reserveTokens(k) {
		h, err = k.begin(&c.request, c.gate, nil)
	}
	if err != nil {
		return nil, c.cancelled()
	}
	return h, nil
}

// reserveTokens asks for more tokens with the same patience as for a grant.
func (c *lockCall) reserveTokens(k *keeper) bool {
	ctx := c.s.gates.untilClosed(c.ctx, c.gate)
	defer ctx.Cancel(nil)
	c.calledAt = c.s.clock.Elapsed()
	if t := c.startPatienceTimer(ctx); t != nil {
		defer t.Stop()
	}
	return k.reserveTokens(ctx)
}

// yieldFor is the time for which the session does not ask for a key after its goroutines have had it
// for Options.HandOver. Another process that was notified of the release needs a round trip to get it.
const yieldFor = time.Millisecond

// attempts asks the backend until the lock is granted, or there is a reason to give up. A step
// that returns neither a hold nor an error asks for another attempt.
func (c *lockCall) attempts() (h *Hold, err error) {
	ctx := c.s.gates.untilClosed(c.ctx, c.gate)
	defer ctx.Cancel(nil)
	var join bool
	if !c.try() && !c.opts.reader && c.s.contention.enabled {
		var streak uint
		streak, join = c.s.contention.take(c.key) // before the pause, which outlasts releaseGap
		defer func() {
			if h != nil && c.queued {
				c.s.contention.put(c.key, streak+1)
			}
		}()
	}
	if c.yield {
		_ = c.s.async.complete(ctx, c.key) // the pause counts from the release; an Acquire reports a failure
		if !sleep.For(ctx, yieldFor) {
			return nil, ctx.Err()
		}
	}
	// Only acquire releases an unused lease first, and ends an outage.
	if join && c.unused == nil && c.s.outage.failure() == nil {
		c.want = backend.Lease{Key: c.key, TTL: c.opts.TTL}
		if h, err = c.wait(ctx); err != nil && !errors.Is(err, ErrHeld) {
			err = c.waitOutOutage(ctx, err)
		}
		if h != nil || err != nil {
			return h, err
		}
	}
	var stile turnstile
	defer stile.open(c.ctx)
	for {
		if c.overtook {
			stile.open(c.ctx)
			if err := c.outwaitReaders(ctx); err != nil {
				return nil, err
			}
		}
		h, err := c.acquire(ctx)
		if c.try() && c.retrySplitVote(ctx, err) {
			c.contended = true
			continue
		}
		if err != nil {
			c.setback(err)
		}
		if !c.try() && errors.Is(err, ErrHeld) {
			if c.contended = true; c.shared && (c.s.waiter == nil || c.unseen) && !c.opts.reader {
				stile.shut(ctx, c)
			}
			h, err = c.wait(ctx)
		}
		if err != nil && !errors.Is(err, ErrHeld) {
			err = c.waitOutOutage(ctx, err)
		}
		if h != nil || err != nil {
			return h, err
		}
	}
}

// acquire makes one attempt.
func (c *lockCall) acquire(ctx *lazy.Context) (*Hold, error) {
	if err := c.cancelled(); err != nil {
		return nil, err // nothing more is sent
	}
	c.calledAt = c.s.clock.Elapsed()
	if t := c.startPatienceTimer(ctx); t != nil {
		defer t.Stop()
	}
	if err := c.prepare(ctx); err != nil {
		return nil, err
	}
	got, again, err := c.send(ctx)
	if err != nil {
		c.shared = got.Shared
		if c.noteFailure(err); again {
			return nil, nil
		}
		return nil, withKey("acquire", c.key, err)
	}
	c.endOutage()
	// Validity counts from before the request, whatever the backend says.
	if got.Start.After(c.want.Start) {
		got.Start = c.want.Start
	}
	wasResent := c.state == resent // it keeps its old Start, so a late grant does not mean a short TTL
	h, err := c.acceptGrant(ctx, c.termOf(got))
	if errors.Is(err, errLate) && (wasResent || c.retryLateGrant()) { // waitOutOutage retries ErrUnavailable
		err = &backend.Error{Op: "acquire", Key: c.key, Err: fmt.Errorf("%w: %w", backend.ErrUnavailable, errLate)}
	}
	return h, err
}

// wait takes a new owner and waits. It returns a hold if the lock was passed to it with enough of
// the term left, or nil and nil when it is time for the next attempt.
func (c *lockCall) wait(ctx context.Context) (*Hold, error) {
	if c.shortWaits > 2 { // a Waiter that never waits must not cause a busy loop
		if err := c.pause(ctx); err != nil {
			return nil, err
		}
	}
	c.want.Owner = c.s.ownerFor(c.key)
	if c.s.waiter == nil {
		return nil, c.pause(ctx)
	}
	c.startTerm()
	wasInQueue := c.inQueue
	c.inQueue = true
	got, err := c.s.waiter.Wait(bypass.WithReport(ctx, c.s.opts.Report), c.want)
	if err != nil {
		c.contended = c.contended || got.Key != ""
		if backend.Unsent(err) {
			c.inQueue = wasInQueue // this call has changed nothing
		}
		if ctx.Err() == nil && !isInvalid(err) {
			if !c.contended {
				return nil, nil // no Acquire came before, and the key may be free
			}
			err = c.pause(ctx) // if Wait fails, Lock polls
		}
		return nil, err
	}
	c.queued = c.queued || got.TTL > 0 || got.Key != ""
	if c.shortWaits++; time.Since(c.want.Start) > 10*time.Millisecond {
		c.shortWaits = 0
	}
	if got.TTL <= 0 { // a hint, and no grant
		c.want.Ticket, c.unseen = got.Ticket, got.Shared
		return nil, nil
	}
	t := c.termOf(got)
	if now := c.s.clock.Now(); !c.opts.worthHolding(t, now) || t.ends(now)-now.At < c.opts.leastForMinHold() {
		return nil, nil // an Acquire confirms the grant, and starts its term anew
	}
	return c.acceptGrant(ctx, t)
}

// acceptGrant gives a granted lease to a keeper, and begins a hold on it if it can be relied on.
func (c *lockCall) acceptGrant(ctx context.Context, t term) (*Hold, error) {
	k := c.s.newKeeper(t, c.opts)
	c.unused, c.state, c.inQueue = k, fresh, false
	if c.overtook = c.readers && c.s.gates.newestCohort(c.gate, anyTTL) != nil; c.overtook {
		return nil, nil
	}
	if c.opts.MinHold > 0 {
		switch err := k.topUp(ctx, c.opts.leastForMinHold()); {
		case errors.Is(err, ErrLost): // nobody had been told of the grant, so it is no loss
			return nil, &backend.Error{Op: "acquire", Key: c.key, Err: errLate}
		case errors.Is(err, errUnknown) && ctx.Err() == nil:
			return nil, fmt.Errorf("%w: %w", backend.ErrUnavailable, err)
		case err != nil:
			return nil, err
		}
	}
	h, err := k.begin(&c.request, c.gate, &t.start)
	return h, withKey("acquire", c.key, err)
}

// callerError returns the error that the caller of Lock sees.
func (c *lockCall) callerError(err error) error {
	why := c.ctx.Err()
	if why == nil && c.s.closed() {
		why, err = ErrClosed, ErrClosed // not the cancellation that Close has caused
	}
	if why == nil {
		return withKey("lock", c.key, mask.Context(err))
	}
	all := []error{why, err}
	if errors.Is(err, why) {
		all = all[1:] // err already includes it
	}
	if why != ErrClosed && c.lastFailure != nil && !errors.Is(err, c.lastFailure) {
		all = append(all, mask.Context(c.lastFailure)) // the server's last error
	}
	if cause := context.Cause(c.ctx); why != ErrClosed && !errors.Is(why, cause) {
		all = append(all, cause)
	}
	if c.contended {
		all = append(all, ErrHeld)
	}
	return &backend.Error{Op: "lock", Key: c.key, Err: oneLine(all)}
}
