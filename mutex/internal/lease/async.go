package lease

import (
	"context"
	"sync"

	"github.com/distmutex/distmutex/mutex/internal/parallel"
)

// maxAsyncReleases is as many as the pool sends at a time. More would only wait.
const maxAsyncReleases = parallel.Limit

// Releasing reports whether a lease of key is being released in the background. A pool keeps track of
// that only with Config.AsyncUnlock.
func (p *Pool) Releasing(key string) bool { return p.async.find(key) != nil }

// FinishRelease waits for the release that Releasing reports, and tries it once more if it has to. After
// nil, that lease can't refuse a new one.
func (p *Pool) FinishRelease(ctx context.Context, key string) error {
	k := p.async.find(key)
	if k == nil {
		return nil
	}
	return k.Release(ctx)
}

// asyncReleases has the leases that a pool with Config.AsyncUnlock releases in the background.
type asyncReleases struct {
	mu    sync.Mutex         // may be locked after a keeper's mutex, and never before it
	byKey map[string]*Keeper // nil without AsyncUnlock, and then there is no room
}

// add notes the lease of k, and reports whether there was room for it. A key has room for one.
func (a *asyncReleases) add(k *Keeper) bool {
	if a.byKey == nil {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.byKey) == maxAsyncReleases || a.byKey[k.key] != nil {
		return false
	}
	a.byKey[k.key] = k
	return true
}

func (a *asyncReleases) remove(k *Keeper) {
	if a.byKey == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byKey[k.key] == k {
		delete(a.byKey, k.key)
	}
}

func (a *asyncReleases) find(key string) *Keeper {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.byKey[key]
}
