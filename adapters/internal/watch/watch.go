// Package watch helps adapters report the errors that their frameworks drop.
package watch

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// Reporter has the method of mutex.Reporter.
type Reporter interface{ Report(err error) }

// Attempt reports the result of an attempt to lock. ErrHeld counts as a success, since the backend
// has answered. A cancelled attempt is not reported, since it says nothing about the backend's
// health.
func Attempt(r Reporter, err error) {
	switch {
	case errors.Is(err, context.Canceled):
	case errors.Is(err, mutex.ErrHeld) && !errors.Is(err, backend.ErrUnavailable):
		r.Report(nil)
	default:
		r.Report(err)
	}
}

// Failure reports err to r. It ignores a nil error, and a loss that the program caused itself by
// closing its session.
func Failure(r Reporter, err error) {
	if lost, ok := errors.AsType[*mutex.LostError](err); err == nil || ok && lost.Reason == mutex.Closed {
		return
	}
	r.Report(err)
}

// Release reports the error of an Unlock, unless it is a loss. Either the adapter has watched the
// hold and reported that loss, or the session has.
func Release(r Reporter, err error) {
	if err != nil && !errors.Is(err, mutex.ErrLost) {
		r.Report(err)
	}
}

// Loss calls f on a new goroutine if h is lost before it is unlocked.
func Loss(h *mutex.Hold, f func(error)) {
	ctx, cancel := h.Context(context.Background())
	context.AfterFunc(ctx, func() {
		cancel()
		if cause := context.Cause(ctx); errors.Is(cause, mutex.ErrLost) {
			f(cause)
		}
	})
}
