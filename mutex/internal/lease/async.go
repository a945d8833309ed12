package lease

import (
	"context"
	"sync"

	"github.com/distmutex/distmutex/mutex/internal/parallel"
)

// maxAsyncReleases limits the number of pending releases that no Unlock waits for. It equals the
// number of releases that the pool sends at a time, since any further release would only be queued.
const maxAsyncReleases = parallel.Limit

// Releasing reports whether a lease of key is being released in the background. A pool keeps track
// of that only with Config.AsyncUnlock.
func (p *Pool) Releasing(key string) bool { return p.async.find(key) != nil }

// FinishRelease waits for the background release of key, if Releasing reports such a release, and
// sends the release once more if necessary. If FinishRelease returns nil, the old lease is gone and
// can't block the next Acquire.
func (p *Pool) FinishRelease(ctx context.Context, key string) error {
	m := p.async.find(key)
	if m == nil {
		return nil
	}
	return m.Release(ctx)
}

// asyncReleases has the leases that a pool with Config.AsyncUnlock releases in the background.
type asyncReleases struct {
	mu    sync.Mutex          // lock order: a manager's mutex first, then mu
	byKey map[string]*Manager // nil without AsyncUnlock; add then always reports false
}

// add records the pending release of m's lease, and reports whether it did so. It refuses if
// maxAsyncReleases are pending, or if a release of the same key is pending.
func (a *asyncReleases) add(m *Manager) bool {
	if a.byKey == nil {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.byKey) == maxAsyncReleases || a.byKey[m.key] != nil {
		return false
	}
	a.byKey[m.key] = m
	return true
}

func (a *asyncReleases) remove(m *Manager) {
	if a.byKey == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byKey[m.key] == m {
		delete(a.byKey, m.key)
	}
}

func (a *asyncReleases) find(key string) *Manager {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.byKey[key]
}
