package mutex

import (
	"context"
	"errors"
	"sync"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/parallel"
)

// asyncReleases has the leases whose Unlock has returned before their release (Options.AsyncUnlock).
// mu may be locked after a keeper's mutex, and never before it.
type asyncReleases struct {
	mu    sync.Mutex
	byKey map[string]*keeper
}

// maxAsyncReleases is as many as the session sends at a time. More would only wait.
const maxAsyncReleases = parallel.Limit

// add notes the lease of k, unless there is no room for it. A key has room for one.
func (a *asyncReleases) add(k *keeper) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.byKey) == maxAsyncReleases || a.byKey[k.key] != nil {
		return false
	}
	a.byKey[k.key] = k
	return true
}

func (a *asyncReleases) remove(k *keeper) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.byKey, k.key)
}

func (a *asyncReleases) find(key string) *keeper {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.byKey[key]
}

// around is the hook of a layer over the session's backend. It completes the release of a key before
// any call that the old lease could refuse. If that release fails, the call fails with its error.
func (a *asyncReleases) around(ctx context.Context, c backend.Call) (backend.Reply, error) {
	if c.Op == backend.OpAcquire || c.Op == backend.OpProbe {
		for _, key := range c.Keys() {
			if k := a.find(key); k != nil {
				if err := k.releaseIdle(ctx); err != nil && !errors.Is(err, ErrLost) {
					return backend.Reply{}, err
				}
			}
		}
	}
	return c.Next(ctx)
}
