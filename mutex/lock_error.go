package mutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// storeError returns the caller's error for a call that got the local lock, but no hold.
func (c *lockCall) storeError(err error) error {
	found := c.call.Findings()
	found.Contended = found.Contended || c.yieldedToWriters
	hasNoCause := !found.Contended && found.Unavailable == nil && !errors.Is(err, ErrBacklog)
	if hasNoCause && errors.Is(err, c.ctx.Err()) {
		// Mention the silent server in the message, but don't wrap its error: a call that was cut
		// short by its own deadline must not match ErrUnavailable.
		if silence := c.s.acquirer.Silence(c.key, &c.local.lock.outage); silence != nil {
			err = fmt.Errorf("%w: %v", err, silence)
		}
	}
	return c.explainError(err, found)
}

// localError returns the caller's error for a call that did not get the local lock. The error says
// what the goroutine that is ahead of this call is waiting for.
func (c *lockCall) localError(err error) error {
	outage := &c.local.lock.outage
	failure := outage.Failure()
	backlogged := errors.Is(failure, ErrBacklog) || failure == nil && outage.Backlogged()
	if backlogged && err == c.ctx.Err() {
		cause := joinInOneLine([]error{err, errmask.Context(cmp.Or(failure, c.s.leases.Requests.Refusal()))})
		return c.explainError(&backend.Error{Op: "acquire", Key: c.key, Err: cause, Unsent: true}, acquire.Findings{})
	}
	if failure == nil {
		failure = c.silentServerError()
		switch refused := err == ErrHeld; {
		case refused && failure != nil:
			err = joinInOneLine([]error{errOtherCallerAwaitsServer, failure})
		case refused && backlogged:
			err = errOtherCallerBacklogged
		}
	}
	return c.explainError(err, acquire.Findings{Contended: failure == nil, Unavailable: failure})
}

// silentServerError returns an error if the goroutine that has the local lock does not hold the key
// yet, and is waiting for a server that does not answer. Otherwise it returns nil.
func (c *lockCall) silentServerError() error {
	silence := c.s.acquirer.Silence(c.key, &c.local.lock.outage)
	if silence == nil || c.s.locals.hasConflictingHold(c.local.lock, c.opts) {
		return nil
	}
	return silence
}

// explainError returns the error that the caller of Lock sees. If the call was cut short, the error
// also says what the call was waiting for.
func (c *lockCall) explainError(err error, found acquire.Findings) error {
	var all []error
	switch ended := c.ctx.Err(); {
	case ended != nil:
		if !errors.Is(err, ended) {
			all = append(all, ended)
		}
		all = append(all, withOutage(err, ended, found.Unavailable))
		if cause := context.Cause(c.ctx); !errors.Is(ended, cause) {
			all = append(all, cause)
		}
	case c.s.closed():
		all = append(all, ErrClosed) // report ErrClosed, not the cancellation that Close caused
	default:
		return fail.WithKey("lock", c.key, errmask.Context(err))
	}
	if found.Contended {
		all = append(all, ErrHeld)
	}
	unsent := errors.Is(err, ErrBacklog) && backend.Unsent(err)
	return &backend.Error{Op: "lock", Key: c.key, Err: joinInOneLine(all), Unsent: unsent}
}

// withOutage adds the error outage to err, unless outage is nil. err is the error of a call whose
// context has ended, and the parameter ended is that context's error.
func withOutage(err, ended, outage error) error {
	if outage == nil || errors.Is(err, outage) {
		return err
	}
	both := joinInOneLine([]error{err, errmask.Context(outage)})
	if errors.Is(err, ended) && !errors.Is(err, ErrBacklog) {
		// Leave err out of the message. It only says that the last attempt was cut short, and would
		// repeat the server's name.
		return fail.WithText(fmt.Sprintf("%v: %v", ended, outage), both)
	}
	return both
}
