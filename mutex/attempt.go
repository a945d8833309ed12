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

// attemptState is what a server may have of an attempt.
type attemptState uint8

const (
	fresh    attemptState = iota // nothing that an Acquire left; see inLine for Wait
	noAnswer                     // perhaps the lease: an Acquire got no answer, and can be repeated
	resent                       // the same, after the Acquire was repeated
	granted                      // the lease; if no hold comes of it, it is released before the next attempt
)

// needsRelease says whether want has to be released if no hold comes of it.
func (c *lockCall) needsRelease() bool { return c.state != fresh || c.inLine }

// prepare sets what the next Acquire asks for. If the last one got no answer, it is repeated with
// the same owner and Start, as long as enough of its term is left: with a new owner, it could find
// the key held by the old one. After that the old owner is released first.
func (c *lockCall) prepare(ctx context.Context) error {
	switch c.state {
	case noAnswer, resent:
		if c.worthResending() {
			c.state = resent
			return nil
		}
		fallthrough
	case granted:
		if err := c.releaseAttempt(ctx); err != nil {
			return err
		}
	}
	if c.want.Owner == "" {
		c.want = backend.Lease{Key: c.key, TTL: c.s.opts.TTL, Owner: newOwner(), Ticket: c.want.Ticket}
	}
	c.startTerm()
	return nil
}

// worthResending says whether a grant of want would still be valid for long enough.
func (c *lockCall) worthResending() bool {
	return c.s.worthHolding(term{c.want, c.start}, c.s.clock.now())
}

// releaseAttempt releases want, unless its term is over, so that the next attempt has a new owner.
func (c *lockCall) releaseAttempt(ctx context.Context) error {
	if time.Since(c.s.clock.base) < c.expires {
		err := c.s.backend.Release(ctx, c.want)
		if err != nil && !errors.Is(err, ErrLost) {
			return withKey("unlock", c.key, err)
		}
		c.inLine, c.want.Ticket = false, ""
	}
	c.state, c.want.Owner = fresh, ""
	return nil
}

// cancelled returns an error if the session is closed or the caller's context has ended.
func (c *lockCall) cancelled() error {
	if c.s.closed.Load() {
		return ErrClosed
	}
	return c.ctx.Err()
}

// startTerm sets the moment from which a grant counts: before anything is sent.
func (c *lockCall) startTerm() {
	c.want.Start = time.Now()
	c.start = c.s.clock.moment(c.want.Start)
	c.calledAt = c.start.at
}

// noteFailure notes what an Acquire that failed may have left on a server.
func (c *lockCall) noteFailure(err error) {
	switch {
	case errors.Is(err, ErrHeld):
		c.endOutage()
		c.state = fresh
	case !isInvalid(err) && !backend.Unsent(err):
		c.state = max(c.state, noAnswer)
		c.expires = time.Since(c.s.clock.base) + c.want.TTL
	}
}

// noteGrant notes that want is granted, and has to be given back if no hold comes of it.
func (c *lockCall) noteGrant(t term) {
	c.want, c.start, c.state = t.lease, t.start, granted
	c.expires = time.Since(c.s.clock.base) + t.lease.TTL
}

// retryLateGrant says whether a grant that came after its term is worth another attempt. The first
// one is: the process or the server may have stalled. A second one means that the term is too
// short. Grants to a repeated call are not counted here, and always retried.
func (c *lockCall) retryLateGrant() bool {
	c.lateGrants++
	return c.lateGrants == 1 && c.s.opts.Patience >= 0 && (!c.try || c.waitForServer)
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
	if c.waitForServer {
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

// pause sleeps as Options.Wait says.
func (c *lockCall) pause(ctx context.Context) error {
	if c.backOff == nil {
		c.backOff = c.s.opts.Wait()
	}
	d := c.backOff.NextBackOff()
	if d == backoff.Stop {
		return &backend.Error{Op: "acquire", Key: c.key, Err: ErrHeld}
	}
	if !sleep.For(ctx, max(d, time.Millisecond)) {
		return ctx.Err()
	}
	return nil
}
