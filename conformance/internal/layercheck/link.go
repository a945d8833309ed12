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

// route is the way of a call from a layer to its store.
type route func(context.Context, backend.Call) (backend.Reply, error)

// Link lies between a layer and the memory backend, where a network would.
type Link struct {
	fault atomic.Pointer[route] // nil: calls pass
	used  atomic.Bool           // each call sets it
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

// LoseReply loses the next reply. lost reports whether there was one.
func (l *Link) LoseReply() (lost func() bool) {
	lose, lost := lostReply()
	l.divert(lose)
	return lost
}

// Disconnect fails each call with backend.ErrUnavailable until reconnect is called.
func (l *Link) Disconnect() (reconnect func()) { return l.divert(failing(errLinkDown)) }

// Deny fails each call with an error that somebody has to fix, until allow is called.
func (l *Link) Deny() (allow func()) { return l.divert(failing(errDenied)) }

// Pause answers no call until resume is called.
func (l *Link) Pause() (resume func()) {
	over := make(chan struct{})
	restore := l.divert(silence(over, func() {}))
	return func() {
		restore()
		close(over)
	}
}

// divert sends all calls by r until restore is called.
func (l *Link) divert(r route) (restore func()) {
	l.fault.Store(&r)
	return func() { l.fault.Store(nil) }
}

var errLinkDown = backend.Unavailable(errors.New("the connection is broken"))

var errDenied = errors.New("wrong password")

// failing answers each call with err. That takes a moment, or a layer that repeats calls without a
// pause would stop a bubble's clock.
func failing(err error) route {
	return func(ctx context.Context, _ backend.Call) (backend.Reply, error) {
		time.Sleep(time.Millisecond)
		return backend.Reply{}, cmp.Or(ctx.Err(), err)
	}
}

// oneDenial denies the first call, so it ends for a layer that keeps trying.
func oneDenial() route {
	var done atomic.Bool
	return func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if done.CompareAndSwap(false, true) {
			return backend.Reply{}, errDenied
		}
		return c.Next(ctx)
	}
}

// shortOutage refuses calls. It outlasts a few quick retries, and ends for a layer that keeps trying.
func shortOutage() route {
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

// lostReply passes calls on, and loses the first reply.
func lostReply() (r route, lost func() bool) {
	var done atomic.Bool
	return func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		reply, err := c.Next(ctx)
		if done.CompareAndSwap(false, true) {
			return backend.Reply{}, errLinkDown
		}
		return reply, err
	}, done.Load
}

// silence answers no call until its context ends or over is closed. It tells arrived of each.
func silence(over <-chan struct{}, arrived func()) route {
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
