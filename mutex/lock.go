package mutex

import (
	"context"
	"errors"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/sleep"
)

// request is what a caller of Lock, TryLock, Hold or TryHold wants.
type request struct {
	key         string
	try         bool        // make one attempt, and don't wait for a holder
	patient     bool        // wait for a server that is unavailable, though it is a try
	byLock      bool        // make a hold that Leased.Unlock ends
	unavailable func(error) // is told once that the backend is unavailable; may be nil
}

// lock gets the lock of a key, or says why not. It is all of Lock, TryLock, Hold and TryHold.
func (s *Session) lock(ctx context.Context, r request) (h *Hold, err error) {
	if err := backend.ValidateKey(r.key); err != nil {
		return nil, err
	}
	if !s.begin() {
		return nil, named("lock", r.key, ErrClosed)
	}
	defer s.end()
	ctx, end := s.observe(ctx, Event{Op: OpLock, Key: r.key, Try: r.try})
	defer func() { end(err) }()
	err = errUnknown // if the backend panics
	c := lockCall{request: r, s: s, ctx: ctx}
	if h, err = c.run(); err != nil {
		return nil, c.failure(err)
	}
	return h, nil
}

// lockCall is one call of Lock. Its methods stand in the order in which they are called:
// it passes the gate, where the goroutines of a session wait for each other; takes over the
// lease that the last holder left there, or makes attempts at the backend (attempt.go), through
// an outage too (patience.go); and begins a hold.
type lockCall struct {
	request
	s   *Session
	ctx context.Context // the caller's

	gate    *gate
	passage // what was found there

	want    backend.Lease // what this attempt asks for
	start   moment        // want.Start by the session's clock
	attempt attemptState
	owed    bool          // want must be released if no hold comes of it
	called  time.Duration // when the last call of the backend began, by the session's clock
	expires time.Duration // when the term of want has ended on the server, released or not

	waited     bool  // the backend may have put this caller in a line, and Release removes it
	contended  bool  // another was seen to hold the lock
	shortWaits int   // how often in a row the backend's Wait returned nearly at once
	splits     int   // how many split votes there were
	lateGrants int   // how many grants came after their term
	failures   int   // how often the backend was unavailable
	gaveUp     error // the last error, if Options.Patience is over
	pace       backoff.BackOff
}

// run gets past the gate and gets a lease. When it fails, others can pass the gate.
func (c *lockCall) run() (h *Hold, err error) {
	if err := c.ctx.Err(); err != nil {
		return nil, err // nothing is sent
	}
	if err := c.enter(); err != nil {
		c.contended = true
		return nil, err
	}
	defer func() {
		if h == nil { // the backend may have panicked
			c.leave()
		}
	}()
	if c.from != nil {
		h, err = c.takeOver()
	}
	if h == nil && err == nil {
		h, err = c.attempts()
	}
	if err != nil && c.owed {
		c.s.releaseLater(c.ctx, c.want, nil)
	}
	return h, err
}

// attempts asks the backend until the lock is granted, or there is a reason to give up.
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
			err = c.rideOut(ctx, err)
		}
		if h != nil || err != nil {
			return h, err
		}
	}
}

const (
	maxSplits    = 4                     // split votes after which TryLock asks again; TryDo does after twice as many
	maxRoundTrip = 50 * time.Millisecond // an attempt that took longer waited for a silent node
)

// retrySplitVote says whether a TryLock makes another attempt, with a new owner: when clients that
// try at the same moment share out the nodes of a quorum, nobody has the lock. So that one of
// them gets it, each pauses first, for a random time that grows.
func (c *lockCall) retrySplitVote(ctx context.Context, err error) bool {
	most := maxSplits
	if c.patient {
		most *= 2
	}
	if c.splits == most || !errors.Is(err, backend.ErrSplit) {
		return false
	}
	c.splits++
	took := min(time.Since(c.want.Start), maxRoundTrip)
	if !sleep.For(ctx, jitter.Of(c.want.Owner, c.splits, took<<min(c.splits, maxSplits))) {
		return false
	}
	c.want.Owner = newOwner()
	return true
}

// wait returns when the next attempt has a chance, for which it sets a new owner. If the
// backend granted the lock meanwhile, and enough of the term is left, it begins the hold.
func (c *lockCall) wait(ctx context.Context) (*Hold, error) {
	if c.shortWaits > 2 { // a Waiter that never waits must not cause a busy loop
		if err := c.pause(ctx); err != nil {
			return nil, err
		}
	}
	c.want.Owner = newOwner()
	if c.s.waiter == nil {
		c.owed = false
		return nil, c.pause(ctx)
	}
	c.startTerm()
	inLine := c.waited
	c.owed, c.waited = true, true
	got, err := c.s.waiter.Wait(ctx, c.want)
	if err != nil {
		if backend.Unsent(err) {
			c.owed, c.waited = inLine, inLine
		}
		if ctx.Err() == nil && !isInvalid(err) {
			err = c.pause(ctx)
		}
		return nil, err
	}
	if c.shortWaits++; time.Since(c.want.Start) > 10*time.Millisecond {
		c.shortWaits = 0
	}
	if got.TTL <= 0 {
		c.want.Ticket = got.Ticket
		return nil, nil
	}
	t := c.granted(got)
	if !c.s.enough(t) {
		return nil, nil
	}
	return c.begin(ctx, t)
}

// pause sleeps as Options.Wait says.
func (c *lockCall) pause(ctx context.Context) error {
	if c.pace == nil {
		c.pace = c.s.o.Wait()
	}
	d := c.pace.NextBackOff()
	if d == backoff.Stop {
		return &backend.Error{Op: "acquire", Key: c.key, Err: ErrHeld}
	}
	if !sleep.For(ctx, max(d, time.Millisecond)) {
		return ctx.Err()
	}
	return nil
}

// begin makes a hold of a grant of the backend, if it can be relied on.
func (c *lockCall) begin(ctx context.Context, t term) (*Hold, error) {
	c.spend(t)
	limit := t.start.at + c.s.o.MaxHold
	if c.s.o.MinHold > 0 {
		var err error
		if t, err = c.renewForMinHold(ctx, t); err != nil {
			return nil, err
		}
	}
	now := c.s.meter.now()
	return c.hold(now, limit, t, cohort{since: now.at, next: t.lease.Token})
}

// spend notes that want is granted, and has to be given back if no hold comes of it.
func (c *lockCall) spend(t term) {
	c.want, c.start, c.attempt, c.owed = t.lease, t.start, spent, true
	c.expires = c.s.meter.now().at + t.lease.TTL
}

// hold makes a hold with the next token of its lease. That it can be relied on is checked as
// of now, which is fresh.
func (c *lockCall) hold(now moment, limit time.Duration, t term, all cohort) (*Hold, error) {
	c.want = t.lease // what has to be released if this fails
	valid := t.until(now)
	if min(valid, limit)-now.at <= lossMargin {
		return nil, &backend.Error{Op: "acquire", Key: c.key, Err: errLate}
	}
	h := &Hold{s: c.s, gate: c.gate, token: all.nextToken(), term: t, cohort: all, since: now.at, limit: limit}
	if c.s.obs != nil {
		h.link = context.WithoutCancel(c.ctx)
		c.s.happened(c.ctx, h.event(OpAcquired), nil)
	}
	h.mu.Lock()
	defer h.unlockMu()
	h.planRenewal()
	if !c.s.anonymous.Load() {
		h.describeAt = now.at + describeAfter
	}
	h.schedule(h.next(valid) - now.at)
	c.s.leaps.holds.Add(1)
	if !c.s.register(h, c.byLock) {
		h.lose(now.at, Closed, nil)
		return nil, ErrClosed
	}
	return h, nil
}
