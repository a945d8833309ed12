package mutex_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// silentlyCancelledContext is a context that can end without waking the goroutines that wait for
// it.
type silentlyCancelledContext struct {
	context.Context
	ended atomic.Bool
}

func (g *silentlyCancelledContext) Done() <-chan struct{} { return nil }

func (g *silentlyCancelledContext) Err() error {
	if g.ended.Load() {
		return context.Canceled
	}
	return nil
}

// startWaiters starts a goroutine for each context, which locks and unlocks m. The goroutines queue
// in the order of ctxs.
func startWaiters(t *testing.T, m *mutex.Leased, all *sync.WaitGroup, ctxs ...context.Context) {
	for _, ctx := range ctxs {
		all.Go(func() {
			h, err := m.Hold(ctx)
			if err == nil {
				err = h.Unlock(ctx)
			}
			if err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		})
		synctest.Wait()
	}
}

// A waiter gives up after the lease was passed to it, but before it has noticed. The waiter behind
// it gets the lease at once. If there is no such waiter, the lease is released.
func TestLeaseIsPassedOnIfTheNextCallerGoesAway(t *testing.T) {
	for _, alone := range []bool{false, true} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			m := newMutex(t, n, nil)
			h, nextCaller := mustHold(t, m), &silentlyCancelledContext{Context: t.Context()}
			var wg sync.WaitGroup
			startWaiters(t, m, &wg, nextCaller)
			if !alone {
				startWaiters(t, m, &wg, t.Context())
			}
			nextCaller.ended.Store(true)
			begin := time.Now()
			if err := h.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
			wg.Wait()
			synctest.Wait()
			wantElapsed(t, begin, 0)
			if got := len(n.Calls("release")); got != 1 {
				t.Errorf("%d releases; want the last one's", got)
			}
			if got := m.Session().LocalLocks(); got != 0 {
				t.Errorf("%d local locks are left", got)
			}
			wantKeyFree(t, n.Inner)
		})
	}
}

// A waiter gives up at an arbitrary moment. If it is reserving more tokens for the lease just then,
// the lease is released, and the waiter behind it gets a new lease.
func TestEachLeaseIsReleasedOnceWheneverTheNextCallerGoesAway(t *testing.T) {
	for seed := range 50 {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			m := newMutex(t, n, nil)
			h := mustHold(t, m)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var wg sync.WaitGroup
			startWaiters(t, m, &wg, ctx, t.Context())
			if seed%2 == 0 {
				go cancel()
			}
			if err := h.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
			cancel()
			wg.Wait()
			synctest.Wait()
			released := make(map[string]bool)
			for _, c := range n.Calls("release") {
				if released[c.Lease.Owner] {
					t.Error("a lease was released twice")
				}
				released[c.Lease.Owner] = true
			}
			wantKeyFree(t, n.Inner)
			if got := m.Session().LocalLocks(); got != 0 {
				t.Errorf("%d local locks are left", got)
			}
		})
	}
}
