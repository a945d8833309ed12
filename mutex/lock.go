package mutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/sleep"
)

// request says which lock a caller wants, and how.
type request struct {
	key  string
	opts *settings

	try           bool           // make one attempt, and don't wait for a holder
	waitForServer bool           // wait for a server that is unavailable, although it is a try
	exported      *backend.Lease // take this lease over, for Import
	seat          *seat          // send the first Acquire in this batch (batch.go)

	byLock      bool // make a hold that Leased.Unlock ends
	provisional bool // make a hold that no caller has yet (gather.go)
	unobserved  bool // don't tell the observer

	// onAttempt, if set, gets the error when the backend is unavailable, and nil when it answers.
	onAttempt func(error)
}

// lock gets the lock of a key, or says why not. Every call that locks a key goes through it.
func (s *Session) lock(ctx context.Context, r request) (*Hold, error) {
	if err := cmp.Or(backend.ValidateKey(r.key), r.opts.err); err != nil {
		return nil, err
	}
	if !s.startWork() {
		return nil, withKey("lock", r.key, ErrClosed)
	}
	defer s.finishWork()
	get := func(ctx context.Context) (*Hold, error) {
		c := lockCall{request: r, s: s, ctx: ctx}
		h, err := c.run()
		if err != nil {
			return nil, c.callerError(err)
		}
		return h, nil
	}
	if r.unobserved || s.observer == nil {
		return get(ctx)
	}
	return observeLock(ctx, s, Event{Op: OpLock, Key: r.key, Try: r.try}, get)
}

// lockCall is one call of Lock. These are its steps:
//
//	run
//	  enterGate        waits for other goroutines of the session (gate.go)
//	  takeOver         reuses the lease that the last one left, if any; or else
//	  attempts         repeats until there is a hold:
//	    joinAtOnce     comes first if the last Locks of the key had to wait (contention.go)
//	    acquire        calls Backend.Acquire; attempt.go says with which owner
//	    wait           after ErrHeld, calls the backend's Wait
//	    waitOutOutage  after other errors, pauses or gives up (patience.go)
//	  acceptGrant      gives the lease to a keeper, which begins the hold (keeper.go)
//
// If no hold comes of it, whatever the backend may have granted is released.
//
// Acquire and Wait go on in backend/redis/protocol.go for one server, and in
// backend/quorum/acquire.go for several.
type lockCall struct {
	request
	s   *Session
	ctx context.Context // the caller's

	gate    *gate
	passage // what the last holder left there: previous, yield

	want     backend.Lease // what this attempt asks for
	start    clock.Moment  // want.Start by the session's clock
	state    attemptState  // what the backend may have of it
	inQueue  bool          // Wait may have left a place in the queue, or a grant; Release undoes both
	calledAt time.Duration // when the last call of the backend began, by the session's clock
	unused   *keeper       // a lease of which no hold came; it is released before the next attempt

	contended   bool  // another was seen to hold the lock
	queued      bool  // Wait has granted the lock, or says that the caller was in a queue
	shortWaits  int   // how often in a row the backend's Wait returned nearly at once
	splits      int   // how many split votes there were
	lateGrants  int   // how many grants came after their term
	failures    int   // how often the backend was unavailable
	gaveUp      error // the last error, if Options.Patience is over
	lastFailure error // why the backend is unavailable; nil once it has answered
	waitPolicy  backoff.BackOff
}

// run passes the gate and gets a lease. If it fails, the next goroutine can pass.
func (c *lockCall) run() (h *Hold, err error) {
	if err := c.ctx.Err(); err != nil {
		return nil, err // nothing is sent
	}
	if err := c.enterGate(); err != nil {
		c.lastFailure = c.gate.outage.failure()
		c.contended = c.lastFailure == nil // in an outage the goroutine ahead has no lock either
		return nil, err
	}
	defer func() {
		if h == nil { // the backend may have panicked
			c.leaveGate()
		}
	}()
	switch {
	case c.exported != nil:
		h, err = c.transfer()
	case c.previous != nil:
		c.seat.leave() // the batch does not wait for calls about that lease
		h, err = c.takeOver()
	}
	if h == nil && err == nil {
		h, err = c.attempts()
	}
	if err != nil && (c.state != fresh || c.inQueue) {
		c.abandonAttempt()
	}
	return h, err
}

// takeOver begins a hold on the lease that the last holder left at the gate. It returns nil and nil
// if that lease is not good enough.
func (c *lockCall) takeOver() (*Hold, error) {
	k := c.previous
	c.previous, c.unused = nil, k
	if !k.suits(c.opts) {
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
	ctx := c.untilClosed()
	defer ctx.Cancel(nil)
	c.calledAt = c.s.clock.Elapsed()
	if t := c.startPatienceTimer(ctx); t != nil {
		defer t.Stop()
	}
	return k.reserveTokens(ctx)
}

// untilClosed returns a context for calls of the backend that ends with the caller's, and when the
// session is closed. Close finds it at the gate, which is much cheaper than context.AfterFunc.
func (c *lockCall) untilClosed() *lazy.Context {
	ctx := lazy.WithCancel(c.ctx)
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.gate.backendCtx = ctx
	if c.s.closed.Load() {
		ctx.Cancel(ErrClosed)
	}
	return ctx
}

// attempts asks the backend until the lock is granted, or there is a reason to give up. A step
// that returns neither a hold nor an error asks for another attempt.
func (c *lockCall) attempts() (h *Hold, err error) {
	ctx := c.untilClosed()
	defer ctx.Cancel(nil)
	var join bool
	if !c.try && c.s.contention.enabled {
		var streak uint
		streak, join = c.s.contention.take(c.key) // before the pause, which outlasts releaseGap
		defer func() {
			if h != nil && c.queued {
				c.s.contention.put(c.key, streak+1)
			}
		}()
	}
	if c.yield && !sleep.For(ctx, yieldFor) {
		return nil, ctx.Err()
	}
	// Only acquire releases an unused lease first, and ends an outage.
	if join && c.unused == nil && c.s.outage.failure() == nil {
		if h, err := c.joinAtOnce(ctx); h != nil || err != nil {
			return h, err
		}
	}
	for {
		h, err := c.acquire(ctx)
		if errors.Is(err, ErrHeld) {
			switch {
			case !c.try:
				c.contended = true
				h, err = c.wait(ctx)
			case c.retrySplitVote(ctx, err):
				c.contended = true
				continue
			}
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
	batched := c.seat.pending()
	got, err := c.seat.acquire(ctx, c.s.backend, c.want)
	if err != nil {
		c.noteFailure(err)
		if batched && c.pauseIfPostponed(ctx, err) {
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
	got, err := c.s.waiter.Wait(ctx, c.want)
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
		c.want.Ticket = got.Ticket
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
