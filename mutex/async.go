package mutex

import (
	"context"
	"errors"
	"sync"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/parallel"
)

// asyncReleases has the leases that a session with Options.AsyncUnlock releases in the background.
// mu may be locked after a keeper's mutex, and never before it.
type asyncReleases struct {
	mu    sync.Mutex
	byKey map[string]*keeper // nil without AsyncUnlock, and then there is no room
}

// maxAsyncReleases is as many as the session sends at a time. More would only wait.
const maxAsyncReleases = parallel.Limit

// add notes the lease of k, unless there is no room for it. A key has room for one.
func (a *asyncReleases) add(k *keeper) bool {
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

func (a *asyncReleases) remove(k *keeper) {
	if a.byKey == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byKey[k.key] == k {
		delete(a.byKey, k.key)
	}
}

func (a *asyncReleases) find(key string) *keeper {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.byKey[key]
}

// complete returns nil when no release of key is under way, and tries it once more if it has to.
func (a *asyncReleases) complete(ctx context.Context, key string) error {
	if k := a.find(key); k != nil {
		if err := k.releaseIdle(ctx); !errors.Is(err, ErrLost) {
			return err
		}
	}
	return nil
}

// around is the hook of a layer over the session's backend. It completes the release of a key before
// any call that the old lease could refuse. If that release fails, the call fails with its error.
func (a *asyncReleases) around(ctx context.Context, c backend.Call) (backend.Reply, error) {
	if c.Op == backend.OpAcquire || c.Op == backend.OpProbe {
		for _, key := range c.Keys() {
			if err := a.complete(ctx, key); err != nil {
				return backend.Reply{}, err
			}
		}
	}
	return c.Next(ctx)
}
