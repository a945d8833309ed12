package lease

import (
	"context"

	"github.com/distmutex/distmutex/mutex/internal/parallel"
)

// Releasing reports whether a lease of key is being released in the background. A pool keeps track
// of that only with Config.AsyncUnlock.
func (p *Pool) Releasing(key string) bool { return p.findAsync(key) != nil }

// FinishRelease waits for the background release of key, if Releasing reports such a release, and
// sends the release once more if necessary. If FinishRelease returns nil, the old lease is gone and
// can't block the next Acquire.
func (p *Pool) FinishRelease(ctx context.Context, key string) error {
	m := p.findAsync(key)
	if m == nil {
		return nil
	}
	return m.Release(ctx)
}

// addAsync records the pending release of m's lease, and reports whether it did so. It refuses
// without Config.AsyncUnlock, if a release of the same key is pending, or if as many are pending as
// the pool sends at a time, since any further release would only be queued.
func (p *Pool) addAsync(m *Manager) bool {
	if !p.cfg.AsyncUnlock {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.async) == parallel.Limit || p.async[m.key] != nil {
		return false
	}
	p.async[m.key] = m
	return true
}

func (p *Pool) findAsync(key string) *Manager {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.async[key]
}
