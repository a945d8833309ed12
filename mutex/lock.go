package mutex

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/sleep"
)

// request is what a caller of Lock, TryLock, Hold or TryHold wants.
type request struct {
	key           string
	try           bool        // make one attempt, and don't wait for a holder
	waitForServer bool        // wait for a server that is unavailable, though it is a try
	byLock        bool        // make a hold that Leased.Unlock ends
	onUnavailable func(error) // is told once that the backend is unavailable; may be nil
}

// lock gets the lock of a key, or says why not. It is all of Lock, TryLock, Hold and TryHold.
func (s *Session) lock(ctx context.Context, r request) (h *Hold, err error) {
	if err := backend.ValidateKey(r.key); err != nil {
		return nil, err
	}
	if !s.startWork() {
		return nil, withKey("lock", r.key, ErrClosed)
	}
	defer s.finishWork()
	ctx, end := s.observe(ctx, Event{Op: OpLock, Key: r.key, Try: r.try})
	defer func() { end(err) }()
	err = errUnknown // if the backend panics
	c := lockCall{request: r, s: s, ctx: ctx}
	if h, err = c.run(); err != nil {
		return nil, c.callerError(err)
	}
	return h, nil
}

// lockCall is one call of Lock. Its steps stand below in the order in which they run:
//
//	run
//	  enterGate        waits for other goroutines of the session (gate.go)
//	  takeOver         reuses the lease that the last one left, if any (handoff.go); or else
//	  attempts         repeats until there is a hold:
//	    acquire        calls Backend.Acquire; attempt.go says with which owner
//	    wait           after ErrHeld, calls the backend's Wait
//	    waitOutOutage  after other errors, pauses or gives up (patience.go)
//	  acceptGrant
//	    newHold        checks that the grant is still valid (term.go), and plans its renewal (renew.go)
//
// If no hold comes of it, whatever the backend may have granted is released (background.go).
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
	start    moment        // want.Start by the session's clock
	state    attemptState  // what the backend may have of it
	inLine   bool          // Wait may have left a place in line, or a grant; Release undoes both
	calledAt time.Duration // when the last call of the backend began, by the session's clock
	expires  time.Duration // when the term of want has ended on the server, released or not

	contended  bool  // another was seen to hold the lock
	shortWaits int   // how often in a row the backend's Wait returned nearly at once
	splits     int   // how many split votes there were
	lateGrants int   // how many grants came after their term
	failures   int   // how often the backend was unavailable
	gaveUp     error // the last error, if Options.Patience is over
	backOff    backoff.BackOff
}

// run passes the gate and gets a lease. If it fails, the next goroutine can pass.
func (c *lockCall) run() (h *Hold, err error) {
	if err := c.ctx.Err(); err != nil {
		return nil, err // nothing is sent
	}
	if err := c.enterGate(); err != nil {
		c.contended = !c.gate.outage.on.Load() // in an outage the goroutine ahead has no lock either
		return nil, err
	}
	defer func() {
		if h == nil { // the backend may have panicked
			c.leaveGate()
		}
	}()
	if c.previous != nil {
		h, err = c.takeOver()
	}
	if h == nil && err == nil {
		h, err = c.attempts()
	}
	if err != nil && c.needsRelease() {
		c.s.releaseLater(c.ctx, c.want, nil)
	}
	return h, err
}

// attempts asks the backend until the lock is granted, or there is a reason to give up. A step
// that returns neither a hold nor an error asks for another attempt.
func (c *lockCall) attempts() (*Hold, error) {
	ctx := c.untilClosed()
	defer ctx.Cancel(nil)
	if c.yield && !sleep.For(ctx, yieldFor) {
		return nil, ctx.Err()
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
	c.calledAt = time.Since(c.s.clock.base)
	if t := c.startPatienceTimer(ctx); t != nil {
		defer t.Stop()
	}
	if err := c.prepare(ctx); err != nil {
		return nil, err
	}
	got, err := c.s.backend.Acquire(ctx, c.want)
	if err != nil {
		c.noteFailure(err)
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
	c.want.Owner = newOwner()
	if c.s.waiter == nil {
		return nil, c.pause(ctx)
	}
	c.startTerm()
	wasInLine := c.inLine
	c.inLine = true
	got, err := c.s.waiter.Wait(ctx, c.want)
	if err != nil {
		if backend.Unsent(err) {
			c.inLine = wasInLine // this call has changed nothing
		}
		if ctx.Err() == nil && !isInvalid(err) {
			err = c.pause(ctx) // if Wait fails, Lock polls
		}
		return nil, err
	}
	if c.shortWaits++; time.Since(c.want.Start) > 10*time.Millisecond {
		c.shortWaits = 0
	}
	if got.TTL <= 0 { // a hint, and no grant
		c.want.Ticket = got.Ticket
		return nil, nil
	}
	t := c.termOf(got)
	if !c.s.canHoldAtOnce(t) {
		return nil, nil
	}
	return c.acceptGrant(ctx, t)
}

// acceptGrant makes a hold of a grant of the backend, if it can be relied on.
func (c *lockCall) acceptGrant(ctx context.Context, t term) (*Hold, error) {
	c.noteGrant(t)
	limit := t.start.at + c.s.opts.MaxHold
	if c.s.opts.MinHold > 0 {
		var err error
		if t, err = c.renewForMinHold(ctx, t); err != nil {
			return nil, err
		}
	}
	now := c.s.clock.now()
	return c.newHold(now, limit, t, cohort{since: now.at, next: t.lease.Token, timer: new(leaseTimer)})
}

// newHold makes a hold with the next token of its lease, unless the lease is not valid any more.
// now must be a fresh reading of the clock.
func (c *lockCall) newHold(now moment, limit time.Duration, t term, shared cohort) (*Hold, error) {
	c.want = t.lease // what has to be released if this fails
	valid := t.validUntil(now)
	if min(valid, limit)-now.at <= lossMargin {
		return nil, &backend.Error{Op: "acquire", Key: c.key, Err: errLate}
	}
	h := &Hold{s: c.s, gate: c.gate, token: shared.nextToken(), term: t, cohort: shared, since: now.at, maxHoldEnd: limit}
	if c.s.observer != nil {
		h.link = context.WithoutCancel(c.ctx)
		c.s.happened(c.ctx, h.event(OpAcquired), nil)
	}
	h.mu.Lock()
	defer h.unlockAndReport()
	h.planRenewal()
	if !c.s.anonymous.Load() {
		h.describeAt = now.at + describeAfter
	}
	shared.timer.adopt(h, h.nextTick(valid))
	c.s.leaps.holds.Add(1)
	if !c.s.register(h, c.byLock) {
		h.lose(now.at, Closed, nil)
		return nil, ErrClosed
	}
	return h, nil
}
