package mutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/mask"
	"github.com/distmutex/distmutex/internal/sleep"
)

const (
	// lastCallTimeout limits one call when all of Options.Patience is over.
	lastCallTimeout = 5 * time.Second

	// maxResends limits how often TryLock and Unlock send a call again, in case a connection is
	// dead. After a call that took slowCall or longer, they do so only once.
	maxResends = 2
	slowCall   = time.Second
)

// errPatience ends a call of the backend when Options.Patience is over.
var errPatience = errors.New("the lock server did not answer in time")

// outage is a time in which the backend is unavailable, by the session's clock. A session has one
// for all keys, so that one Lock after another does not wait for the same outage; and a gate has
// one for its key, since one part of a cluster can be unavailable while the others answer.
type outage struct {
	err         atomic.Pointer[error] // of the last call that failed; nil if there is no outage
	since, last atomic.Int64          // when the outage began, and the end of the last wait for the backend
}

// failed notes that a call which began at the given time has failed now.
func (o *outage) failed(err error, began, now, patience time.Duration) {
	o.since.Store(int64(o.startedAt(began, patience)))
	o.watchedUntil(now)
	o.err.Store(&err)
}

// watchedUntil notes that a caller is waiting for the backend until then.
func (o *outage) watchedUntil(t time.Duration) { o.last.Store(max(o.last.Load(), int64(t))) }

// failure returns the last error, or nil if there is no outage.
func (o *outage) failure() error {
	if err := o.err.Load(); err != nil {
		return *err
	}
	return nil
}

// end notes that the backend has answered.
func (o *outage) end() {
	if o.err.Load() != nil { // mostly there is none, and a write would cost more
		o.err.Store(nil)
	}
}

// startedAt returns when the current outage began, or now if there is none. Time in which
// nobody was waiting does not count, since the backend may have been healthy then.
func (o *outage) startedAt(now, patience time.Duration) time.Duration {
	since, untried := time.Duration(o.since.Load()), now-time.Duration(o.last.Load())
	switch {
	case o.err.Load() == nil || untried > patience:
		return now
	case untried > outageBackOff.longest:
		since += untried
	}
	return min(now, since)
}

// endOutage notes that the backend has answered an Acquire.
func (c *lockCall) endOutage() {
	c.s.outage.end()
	c.gate.outage.end()
	c.lastFailure = nil
	if c.onAttempt != nil {
		c.onAttempt(nil)
	}
}

// patienceLeft returns how much longer this Lock may wait for a backend that is unavailable now: until its
// deadline, if it has one, or else as Options.Patience says.
func (c *lockCall) patienceLeft(now time.Duration) time.Duration {
	if deadline, ok := c.ctx.Deadline(); ok {
		return time.Until(deadline)
	}
	patience := c.s.opts.Patience
	return min(c.s.outage.startedAt(now, patience), c.gate.outage.startedAt(now, patience)) + patience - now
}

// startPatienceTimer cancels ctx when Options.Patience is over. It returns nil if the caller has a
// deadline, or Patience is negative.
func (c *lockCall) startPatienceTimer(ctx *lazy.Context) *time.Timer {
	if _, ok := c.ctx.Deadline(); ok || c.s.opts.Patience < 0 {
		return nil
	}
	most := max(c.patienceLeft(c.calledAt), min(lastCallTimeout, c.s.opts.Patience))
	return time.AfterFunc(most, func() { ctx.Cancel(errPatience) })
}

// waitOutOutage pauses and returns nil if err says that the backend is unavailable, so that
// another attempt follows. Otherwise, and when patience is over, it returns an error. It stores that
// in gaveUp, so that the goroutines at the gate fail too, and don't each wait as long again.
func (c *lockCall) waitOutOutage(ctx context.Context, err error) error {
	if c.cancelled() != nil || c.s.opts.Patience < 0 || isInvalid(err) {
		return err
	}
	timedOut := context.Cause(ctx) == errPatience
	if timedOut {
		err = &backend.Error{Op: "acquire", Key: c.key, Err: fmt.Errorf("%w: %w (%w)", backend.ErrUnavailable, errUnknown, mask.Context(cmp.Or(c.lastFailure, err)))}
	}
	temporary := errors.Is(err, backend.ErrUnavailable)
	now := c.s.clock.Elapsed()
	c.failures++
	if temporary {
		c.lastFailure = err
	}
	if c.waits == forNothing {
		if c.s.pauseBeforeResend(ctx, err, c.failures, c.want.Owner, now-c.calledAt) {
			return nil
		}
		return err
	}
	c.s.outage.failed(err, c.calledAt, now, c.s.opts.Patience)
	c.gate.outage.failed(err, c.calledAt, now, c.s.opts.Patience)
	if temporary && c.onAttempt != nil {
		c.onAttempt(err)
	}
	_, deadline := c.ctx.Deadline()
	left := c.patienceLeft(now)
	if !temporary || timedOut || left <= 0 || left < backend.UnavailableFor(err) {
		if !deadline && (temporary || left <= 0) {
			c.gaveUp = err
		}
		return err
	}
	pause := max(jitter.Of(c.want.Owner, c.failures, pauseLimit(c.failures, now-c.calledAt, left)), time.Millisecond)
	if !deadline {
		pause = min(pause, left) // for the last attempt
	}
	c.s.outage.watchedUntil(now + min(pause, left))
	c.gate.outage.watchedUntil(now + min(pause, left))
	if !sleep.For(ctx, pause) {
		return err
	}
	return nil
}

// pauseLimit bounds the random pause after the nth failure, of a call that took so long. A refusal
// is quick and cheap. A time-out may come from overload, which lasts for as long as all clients
// keep connecting anew, so its pauses grow longer. They leave time for further attempts.
func pauseLimit(n int, took, left time.Duration) time.Duration {
	limit := outageBackOff.limit(n)
	if took >= slowCall && n > 1 { // the first may have met a dead connection
		limit = max(limit, min(overloadBackOff.limit(2*n-1), left/2))
	}
	return limit
}

// pauseBeforeResend is for callers that do not wait for a server. It reports whether a call that has
// failed for the nth time may be sent again, and if so it pauses for a moment.
func (s *Session) pauseBeforeResend(ctx context.Context, err error, n int, owner string, took time.Duration) bool {
	switch {
	case s.opts.Patience < 0, n > maxResends, n > 1 && took > slowCall:
		return false
	case !errors.Is(err, backend.ErrUnavailable) && !errors.Is(err, errUnknown), backend.UnavailableFor(err) > 0:
		return false
	}
	return sleep.For(ctx, resendBackOff.pause(owner, n))
}
