package mutex

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/sleep"
)

// attemptState says what an attempt may have left on a server.
type attemptState uint8

const (
	fresh    attemptState = iota // nothing, unless Wait did (see inQueue)
	noAnswer                     // perhaps the lease: an Acquire got no answer, and can be repeated
	resent                       // the same, after the Acquire was repeated
)

// prepare sets what the next Acquire asks for. If the last one got no answer, it is repeated with
// the same owner and Start, as long as enough of its term is left. After that the old owner is
// released first, since a new owner could find the key held by the old one. That release is needed
// however long ago the Acquire was sent: on a server, a term counts from the request's arrival.
func (c *lockCall) prepare(ctx context.Context) error {
	if c.state != fresh {
		if c.worthResending() {
			c.state = resent
			return nil
		}
		c.abandonAttempt()
	}
	if c.unused != nil {
		if err := c.unused.releaseIdle(ctx); err != nil && !errors.Is(err, ErrLost) {
			return err
		}
		c.unused, c.want = nil, backend.Lease{}
	}
	if c.want.Owner == "" {
		c.want = backend.Lease{Key: c.key, TTL: c.opts.TTL, Owner: c.s.ownerFor(c.key), Reader: c.opts.reader}
	}
	c.startTerm()
	return nil
}

// worthResending reports whether a grant of want would still be valid for long enough.
func (c *lockCall) worthResending() bool {
	return c.opts.worthHolding(term{c.want, c.start}, c.s.clock.Now())
}

// abandonAttempt gives want, which may have been granted or queued, to a keeper for its release.
func (c *lockCall) abandonAttempt() {
	c.unused = c.s.newKeeper(term{c.want, c.start}, c.opts)
	c.state, c.inQueue = fresh, false
}

// cancelled returns an error if the session is closed or the caller's context has ended.
func (c *lockCall) cancelled() error {
	if c.s.closed() {
		return ErrClosed
	}
	return c.ctx.Err()
}

// startTerm sets the moment from which a grant counts: before anything is sent.
func (c *lockCall) startTerm() {
	c.want.Start = time.Now()
	c.start = c.s.clock.Moment(c.want.Start)
	c.calledAt = c.start.At
}

// send sends the Acquire of want.
func (c *lockCall) send(ctx context.Context) (got backend.Lease, again bool, err error) {
	if c.via != nil {
		return c.via.acquire(ctx, c.want, c.onRetry)
	}
	got, err = c.s.backend.Acquire(ctx, c.want)
	return got, false, err
}

// termOf is the term of a grant of c.want, which counts from want.Start if the backend does
// not say more.
func (c *lockCall) termOf(got backend.Lease) term {
	if got.Start.IsZero() {
		got.Start = c.want.Start
	}
	c.shared = got.Shared
	t := term{lease: c.want, start: c.start}
	t.lease.Start, t.lease.Token = got.Start, got.Token
	t.lease.TTL = min(got.TTL, c.want.TTL)
	moved := got.Start.Sub(c.want.Start)
	t.start.At += moved
	if moved < 0 {
		t.start.Suspended -= clock.SuspendedBetween(got.Start, c.want.Start)
	}
	return t
}

// noteFailure notes what an Acquire that failed may have left on a server.
func (c *lockCall) noteFailure(err error) {
	switch {
	case errors.Is(err, ErrHeld):
		c.endOutage()
		c.state = fresh
	case !isInvalid(err) && !backend.Unsent(err):
		c.state = max(c.state, noAnswer)
	}
}

// retryLateGrant reports whether a grant that came after its term is worth another attempt. The first
// one is: the process or the server may have stalled. A second one means that the term is too
// short. Grants to a repeated call are not counted here, and always retried.
func (c *lockCall) retryLateGrant() bool {
	c.lateGrants++
	return c.lateGrants == 1 && c.opts.Patience >= 0 && c.waits != forNothing
}

// maxSplits limits TryLock's retries after a split vote. TryDo makes twice as many.
const maxSplits = 4

// retrySplitVote reports whether a TryLock makes another attempt, with a new owner. When clients that
// try at the same moment split the nodes of a quorum, nobody has the lock. So that one of
// them gets it, each pauses first, for a random time that grows.
func (c *lockCall) retrySplitVote(ctx context.Context, err error) bool {
	most := maxSplits
	if c.waits == forServer {
		most *= 2
	}
	if c.splits == most || !errors.Is(err, ErrHeld) || !errors.Is(err, backend.ErrSplit) {
		return false
	}
	c.splits++
	if c.onRetry != nil {
		c.onRetry(err)
	}
	if !sleep.For(ctx, splitBackOff(time.Since(c.want.Start)).pause(c.want.Owner, c.splits)) {
		return false
	}
	c.want.Owner = c.s.ownerFor(c.key)
	return true
}

// pause sleeps as Options.Wait says.
func (c *lockCall) pause(ctx context.Context) error {
	if c.waitPolicy == nil {
		c.waitPolicy = c.opts.Wait()
	}
	d := c.waitPolicy.NextBackOff()
	if d == backoff.Stop {
		return &backend.Error{Op: "acquire", Key: c.key, Err: ErrHeld}
	}
	if !sleep.For(ctx, max(d, time.Millisecond)) {
		return ctx.Err()
	}
	return nil
}

// newOwner draws the owner of one attempt: 20 random bytes, so it can't be guessed or repeat.
//
// None is drawn in advance. Two virtual machines that are restored from one snapshot would share it,
// and each would take the other's lease for its own.
func newOwner() string {
	var random [20]byte
	var text [27]byte
	rand.Read(random[:]) // never fails: it ends the process instead
	base64.RawURLEncoding.Encode(text[:], random[:])
	return string(text[:])
}
