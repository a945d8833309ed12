package progress

import (
	"cmp"
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Remote wraps b in a simulated network link. Each call counts as one request, even a Wait, however
// long it lasts. If the process is killed during a Wait, b notices at once.
func (p *Process) Remote(b backend.Backend) backend.Backend {
	l := p.newLink()
	return backend.Wrap(b, backend.NewLayer(backend.Hooks{
		Around: func(ctx context.Context, c backend.Call) (reply backend.Reply, err error) {
			failure := l.send(ctx, kindOf(c), func() { reply, err = c.Next(ctx) })
			return reply, cmp.Or(failure, err)
		},
	}))
}

func kindOf(c backend.Call) requestKind {
	switch {
	case c.Wait:
		return waitRequest
	case c.Op == backend.OpInspect, c.Op == backend.OpList, c.Op == backend.OpProbe:
		return readRequest
	default:
		return writeRequest
	}
}

var errDown = backend.Unavailable(errors.New("connection refused"))

// Down wraps b as a server that refuses all connections. The process is then not expected to get
// any lock, so the figures show only how this process affects the other processes and stores.
func (p *Process) Down(b backend.Backend) backend.Backend {
	p.hasStoreDown = true
	return backend.Wrap(b, backend.NewLayer(backend.Hooks{
		Around: func(ctx context.Context, _ backend.Call) (backend.Reply, error) {
			sleep.For(ctx, p.network.roundTrip)
			return backend.Reply{}, cmp.Or(ctx.Err(), errDown)
		},
	}))
}

// RemoteStore wraps s in a simulated network link. The wrapper hides all optional interfaces of s
// except cas.Watcher.
func (p *Process) RemoteStore(s cas.Store) cas.Store {
	remote := remoteStore{s, p.newLink()}
	if w, ok := s.(cas.Watcher); ok {
		return remoteWatcher{remote, w}
	}
	return remote
}

type remoteStore struct {
	store cas.Store
	link  *link
}

func (r remoteStore) Get(ctx context.Context, key string) (e cas.Entry, err error) {
	failure := r.link.send(ctx, readRequest, func() { e, err = r.store.Get(ctx, key) })
	return e, cmp.Or(failure, err)
}

func (r remoteStore) Swap(ctx context.Context, key, version string, data []byte) (next string, err error) {
	failure := r.link.send(ctx, writeRequest, func() { next, err = r.store.Swap(ctx, key, version, data) })
	return next, cmp.Or(failure, err)
}

type remoteWatcher struct {
	remoteStore
	watcher cas.Watcher
}

// Watch does not count as a request. It models a subscription that all waiters of a process share.
func (r remoteWatcher) Watch(ctx context.Context, key, version, waiter string) error {
	err := r.watcher.Watch(ctx, key, version, waiter)
	sleep.For(ctx, r.link.oneWay())
	return err
}
