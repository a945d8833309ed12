package sim

import (
	"context"
	"sync"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
)

// staggerLayer delays each call by a different short time. That separates the calls that the layer
// above makes in one instant.
type staggerLayer struct {
	_ bypass.Safe
	backend.Backend
	c     *client
	mu    sync.Mutex
	calls map[callKey]int
}

func (c *client) newStaggerLayer(b backend.Backend) backend.Backend {
	return &staggerLayer{Backend: b, c: c, calls: make(map[callKey]int)}
}

func (m *staggerLayer) Unwrap() backend.Backend { return m.Backend }

func (m *staggerLayer) stagger(op op, l backend.Lease) {
	o := m.c.owner(l)
	m.mu.Lock()
	m.calls[callKey{op, o}]++
	nth := m.calls[callKey{op, o}]
	m.mu.Unlock()
	m.c.schedulePoint(7, int(op), o.client, o.key, o.n, nth)
}

func (m *staggerLayer) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	m.stagger(opAcquire, want)
	return m.Backend.Acquire(ctx, want)
}

func (m *staggerLayer) Renew(ctx context.Context, held backend.Lease) error {
	m.stagger(opRenew, held)
	return m.Backend.Renew(ctx, held)
}

func (m *staggerLayer) Release(ctx context.Context, held backend.Lease) error {
	m.stagger(opRelease, held)
	return m.Backend.Release(ctx, held)
}
