package mutex

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/lazy"
)

// attemptState is what a server may have of an attempt.
type attemptState uint8

const (
	fresh    attemptState = iota // no lease; perhaps a place in line
	noAnswer                     // perhaps the lease: an Acquire got no answer, and can be repeated
	repeated                     // the same, after the Acquire was repeated
	spent                        // a lease that can't be used, and has to be released before the next attempt
)

// acquire makes one attempt.
func (c *lockCall) acquire(ctx *lazy.Context) (*Hold, error) {
	if err := c.over(); err != nil {
		return nil, err // nothing more is sent
	}
	c.called = time.Since(c.s.meter.base)
	if t := c.bound(ctx); t != nil {
		defer t.Stop()
	}
	if err := c.prepare(ctx); err != nil {
		return nil, err
	}
	got, err := c.s.b.Acquire(ctx, c.want)
	if err != nil {
		c.noteFailure(err)
		return nil, named("acquire", c.key, err)
	}
	c.answered()
	c.owed = true
	if got.Start.After(c.want.Start) {
		got.Start = c.want.Start
	}
	again := c.attempt == repeated
	h, err := c.begin(ctx, c.granted(got))
	if errors.Is(err, errLate) && (again || c.retryLateGrant()) { // the term of a repeated call began long before
		err = &backend.Error{Op: "acquire", Key: c.key, Err: fmt.Errorf("%w: %w", backend.ErrUnavailable, errLate)}
	}
	return h, err
}

// retryLateGrant says whether a grant that came after its term is worth another attempt. The first
// one is: the process or the server may have stalled. A second one means that the term is too short.
func (c *lockCall) retryLateGrant() bool {
	c.lateGrants++
	return c.lateGrants == 1 && c.s.o.Patience >= 0 && (!c.try || c.patient)
}

// prepare sets what the next Acquire asks for. If the last one got no answer, it is repeated with
// the same owner and Start, as long as enough of its term is left: with a new owner, it could find
// the key held by the old one. After that the old owner is released first.
func (c *lockCall) prepare(ctx context.Context) error {
	switch c.attempt {
	case noAnswer, repeated:
		t, now := term{c.want, c.start}, c.s.meter.now()
		if c.s.lasts(t, t.until(now)-now.at) {
			c.attempt = repeated
			return nil
		}
		fallthrough
	case spent:
		if err := c.giveBack(ctx); err != nil {
			return err
		}
	}
	if c.want.Owner == "" {
		c.want = backend.Lease{Key: c.key, TTL: c.s.o.TTL, Owner: newOwner(), Ticket: c.want.Ticket}
	}
	c.startTerm()
	return nil
}

// giveBack releases want, unless its term is over, so that the next attempt has a new owner.
func (c *lockCall) giveBack(ctx context.Context) error {
	if time.Since(c.s.meter.base) < c.expires {
		err := c.s.b.Release(ctx, c.want)
		if err != nil && !errors.Is(err, ErrLost) {
			return named("unlock", c.key, err)
		}
		c.waited, c.want.Ticket = false, ""
	}
	c.attempt, c.owed, c.want.Owner = fresh, c.waited, ""
	return nil
}

// over is why no more attempts are made, if so.
func (c *lockCall) over() error {
	if c.s.closed.Load() {
		return ErrClosed
	}
	return c.ctx.Err()
}

// startTerm sets the moment from which a grant counts: before anything is sent.
func (c *lockCall) startTerm() {
	c.want.Start = time.Now()
	c.start = c.s.meter.moment(c.want.Start)
	c.called = c.start.at
}

// noteFailure notes what an Acquire that failed may have left on a server.
func (c *lockCall) noteFailure(err error) {
	switch {
	case errors.Is(err, ErrHeld):
		c.answered()
		c.attempt = fresh
	case !isInvalid(err) && !backend.Unsent(err):
		c.attempt = max(c.attempt, noAnswer)
		c.expires = time.Since(c.s.meter.base) + c.want.TTL
	}
	c.owed = c.waited || c.attempt != fresh
}
