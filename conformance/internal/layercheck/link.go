package layercheck

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// callHandler handles a call on its way from a layer to the store, to simulate a fault.
type callHandler func(context.Context, backend.Call) (backend.Reply, error)

// Link stands in for the network between a layer and the memory backend, and can inject faults.
type Link struct {
	fault atomic.Pointer[callHandler] // nil if calls pass normally
	used  atomic.Bool                 // each call sets it
}

// To returns the store as a layer sees it through the link.
func (l *Link) To(store backend.Backend) backend.Backend {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		l.used.Store(true)
		if fault := l.fault.Load(); fault != nil {
			return (*fault)(ctx, c)
		}
		return c.Next(ctx)
	}})(store)
}

// LoseReply drops the next reply. lost reports whether a reply was dropped.
func (l *Link) LoseReply() (lost func() bool) {
	lose, lost := loseFirstReply()
	l.injectFault(lose)
	return lost
}

// Disconnect fails each call with backend.ErrUnavailable until reconnect is called.
func (l *Link) Disconnect() (reconnect func()) { return l.injectFault(failEveryCall(errLinkDown)) }

// Deny fails each call with a permanent error until allow is called.
func (l *Link) Deny() (allow func()) { return l.injectFault(failEveryCall(errDenied)) }

// Pause leaves all calls unanswered until resume is called.
func (l *Link) Pause() (resume func()) {
	over := make(chan struct{})
	restore := l.injectFault(neverAnswer(over, func() {}))
	return func() {
		restore()
		close(over)
	}
}

// injectFault passes all calls to r until restore is called.
func (l *Link) injectFault(r callHandler) (restore func()) {
	l.fault.Store(&r)
	return func() { l.fault.Store(nil) }
}

var errLinkDown = backend.Unavailable(errors.New("the connection is broken"))

var errDenied = errors.New("wrong password")

// failEveryCall answers each call with err. It sleeps first, because a layer that retries without a
// pause would otherwise keep synctest's clock from advancing.
func failEveryCall(err error) callHandler {
	return func(ctx context.Context, _ backend.Call) (backend.Reply, error) {
		time.Sleep(time.Millisecond)
		return backend.Reply{}, cmp.Or(ctx.Err(), err)
	}
}

// denyFirstCall denies only the first call, so that a layer that keeps retrying can finish.
func denyFirstCall() callHandler {
	var done atomic.Bool
	return func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if done.CompareAndSwap(false, true) {
			return backend.Reply{}, errDenied
		}
		return c.Next(ctx)
	}
}

// shortOutage fails calls for 100 ms or 10 calls, which is enough to outlast a few quick retries.
func shortOutage() callHandler {
	const refusals, length = 10, 100 * time.Millisecond
	var calls atomic.Int32
	began := sync.OnceValue(time.Now)
	return func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		n := calls.Add(1)
		lasts := time.Since(began()) < length && n <= refusals
		if n == 1 || lasts {
			return backend.Reply{}, errLinkDown
		}
		return c.Next(ctx)
	}
}

// loseFirstReply passes calls on, and loses the first reply.
func loseFirstReply() (r callHandler, lost func() bool) {
	var done atomic.Bool
	return func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		reply, err := c.Next(ctx)
		if done.CompareAndSwap(false, true) {
			return backend.Reply{}, errLinkDown
		}
		return reply, err
	}, done.Load
}

// neverAnswer blocks each call until its context ends or over is closed. It runs arrived() first.
func neverAnswer(over <-chan struct{}, arrived func()) callHandler {
	return func(ctx context.Context, _ backend.Call) (backend.Reply, error) {
		arrived()
		select {
		case <-ctx.Done():
			return backend.Reply{}, ctx.Err()
		case <-over:
			return backend.Reply{}, errLinkDown
		}
	}
}
