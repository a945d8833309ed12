package mutex

import (
	"cmp"
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// storeError is callerError for a call that has got the local lock, but no hold.
func (c *lockCall) storeError(err error) error {
	found := c.call.Findings()
	found.Contended = found.Contended || c.heldBack
	return c.callerError(err, found)
}

// localError is callerError for a call that has not got the local lock. It says what the goroutine ahead waits for.
func (c *lockCall) localError(err error) error {
	outage := &c.local.lock.outage
	failure := outage.Failure()
	backlogged := errors.Is(failure, ErrBacklog) || failure == nil && outage.Backlogged()
	if backlogged && err == c.ctx.Err() {
		cause := oneLine([]error{err, errmask.Context(cmp.Or(failure, limit.ErrWindowFull))})
		return c.callerError(&backend.Error{Op: "acquire", Key: c.key, Err: cause, Unsent: true}, acquire.Findings{})
	}
	return c.callerError(err, acquire.Findings{Contended: failure == nil, Unavailable: failure})
}

// callerError returns the error that the caller of Lock sees. If the call was cut short, the error also says
// what the call was waiting for.
func (c *lockCall) callerError(err error, found acquire.Findings) error {
	var all []error
	switch ended := c.ctx.Err(); {
	case ended != nil:
		if !errors.Is(err, ended) {
			all = append(all, ended)
		}
		all = append(all, err)
		if found.Unavailable != nil && !errors.Is(err, found.Unavailable) {
			all = append(all, errmask.Context(found.Unavailable))
		}
		if cause := context.Cause(c.ctx); !errors.Is(ended, cause) {
			all = append(all, cause)
		}
	case c.s.closed():
		all = append(all, ErrClosed) // and not the cancellation that Close has caused
	default:
		return fail.WithKey("lock", c.key, errmask.Context(err))
	}
	if found.Contended {
		all = append(all, ErrHeld)
	}
	unsent := errors.Is(err, ErrBacklog) && backend.Unsent(err)
	return &backend.Error{Op: "lock", Key: c.key, Err: oneLine(all), Unsent: unsent}
}
