package mutex_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

type requestID struct{}

// A Lock that uses the context of a hold of the same key could never succeed, since that context is
// cancelled before the next hold can begin.
func TestLockWithinItsOwnHoldFailsAtOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, memory.New(nil), nil)
		err := m.Do(t.Context(), func(ctx context.Context) error {
			begin := time.Now()
			err := m.Lock(context.WithValue(ctx, requestID{}, 7))
			wantElapsed(t, begin, 0)
			return err
		})
		wantErr(t, err, mutex.ErrHeld)
		if !strings.Contains(err.Error(), "not re-entrant") {
			t.Errorf("%v does not say why", err)
		}
		wantErr(t, m.TryLock(t.Context()), nil)
	})
}

// A Lock whose context is detached from the hold's context counts as a follow-up job, not as a
// nested lock. So it waits for the hold instead of failing.
func TestLockOfAFollowUpJobWaits(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, memory.New(nil), nil)
		var wg sync.WaitGroup
		err := m.Do(t.Context(), func(ctx context.Context) error {
			wg.Go(func() { wantErr(t, m.Lock(context.WithoutCancel(ctx)), nil) })
			time.Sleep(time.Second)
			return nil
		})
		wg.Wait()
		if err != nil || m.Current() == nil {
			t.Errorf("Do = %v; is it locked: %v", err, m.Current() != nil)
		}
		// A Lock with the context of another key's hold waits too.
		s, _ := mutex.NewSession(memory.New(nil), nil)
		err = s.Mutex("a").Do(t.Context(), func(ctx context.Context) error {
			wg.Go(func() {
				s.Mutex("b").Do(t.Context(), func(context.Context) error { time.Sleep(time.Second); return nil })
			})
			time.Sleep(time.Millisecond)
			return s.Mutex("b").Lock(ctx)
		})
		wantErr(t, err, nil)
		wg.Wait()
	})
}

// valuesOnlyContext takes its values from the embedded context, and its cancellation from end.
type valuesOnlyContext struct {
	context.Context
	end context.Context
}

func (c valuesOnlyContext) Done() <-chan struct{} { return c.end.Done() }
func (c valuesOnlyContext) Err() error            { return c.end.Err() }

func TestNestedLockWaitsOnlyWithADetachedContext(t *testing.T) {
	type derive func(*testing.T, context.Context) context.Context
	timed := func(t *testing.T, ctx context.Context) context.Context {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		t.Cleanup(cancel)
		return ctx
	}
	contexts := map[string]struct {
		derive derive
		waits  bool
	}{
		"timeout": {derive: timed, waits: false},
		"chain": {derive: func(t *testing.T, ctx context.Context) context.Context {
			// Derive the context as errgroup does.
			ctx, cancel := context.WithCancelCause(context.WithValue(timed(t, ctx), requestID{}, 7))
			t.Cleanup(func() { cancel(nil) })
			return timed(t, struct{ context.Context }{ctx})
		}, waits: false},
		"within another lock": {derive: func(t *testing.T, ctx context.Context) context.Context {
			ctx, cancel := mustRHold(t, newTestRWMutex(t, memory.New(nil), nil)).Context(timed(t, ctx))
			t.Cleanup(cancel)
			return timed(t, ctx)
		}, waits: false},
		"detached": {derive: func(t *testing.T, ctx context.Context) context.Context {
			return timed(t, context.WithoutCancel(timed(t, ctx)))
		}, waits: true},
		"detached by hand": {derive: func(t *testing.T, ctx context.Context) context.Context {
			return timed(t, valuesOnlyContext{ctx, t.Context()})
		}, waits: true},
	}
	type do func(*mutex.RWMutex, context.Context, func(context.Context) error) error
	write, read := do((*mutex.RWMutex).Do), do((*mutex.RWMutex).RDo)
	for name, c := range contexts {
		for order, calls := range map[string][2]do{"write in read": {read, write}, "read in write": {write, read}, "write in write": {write, write}} {
			t.Run(name+"/"+order, func(t *testing.T) {
				runInBubble(t, func(t *testing.T) {
					m := newTestRWMutex(t, memory.New(nil), nil)
					var inner *pendingAcquisition
					wantNoErr(t, calls[0](m, t.Context(), func(ctx context.Context) error {
						inner = beginCall(c.derive(t, ctx), func(ctx context.Context) (*mutex.Hold, error) {
							return nil, calls[1](m, ctx, func(context.Context) error { return nil })
						})
						if inner.isWaiting() != c.waits {
							t.Errorf("the inner call waits: %v", !c.waits)
						}
						return nil
					}))
					if <-inner.done; c.waits {
						wantNoErr(t, inner.err)
					} else {
						wantErr(t, inner.err, mutex.ErrHeld)
					}
				})
			})
		}
	}
}

// A nested Acquire queues for every slot, including the slot that its caller holds. It must succeed
// when the other slot becomes free.
func TestNestedAcquireWaitsForAnotherSlot(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		pool := newSession(t, memory.New(nil), nil).Semaphore("pool", 2)
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			wantNoErr(t, pool.Do(t.Context(), 1, func(context.Context) error { time.Sleep(time.Minute); return nil }))
		})
		time.Sleep(ms)
		wantNoErr(t, pool.Do(t.Context(), 1, func(ctx context.Context) error {
			return pool.Do(ctx, 1, func(context.Context) error { return nil })
		}))
	})
}

func TestContextHasTheInnermostHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s := newSession(t, newDouble(), nil)
		outer, inner := mustHold(t, s.Mutex("outer")), mustHold(t, s.Mutex("inner"))
		defer s.Close(t.Context())
		one, _ := outer.Context(t.Context())
		two, _ := inner.Context(one)
		if mutex.FromContext(t.Context()) != nil || mutex.FromContext(one) != outer || mutex.FromContext(two) != inner {
			t.Error("a context has another hold than its innermost one")
		}
		wantNoErr(t, s.Semaphore("pool", 2).Do(two, 1, func(ctx context.Context) error {
			if h := mutex.FromContext(ctx); h != nil {
				t.Errorf("got the hold of %q under a semaphore, want none", h.Key())
			}
			return nil
		}))
	})
}
