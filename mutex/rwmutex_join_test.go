package mutex_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// countingStore counts the calls of Acquire, and the calls of Inspect for "k". It can change the
// answers of Inspect.
type countingStore struct {
	*memory.Backend
	acquires, inspects atomic.Int64
	firstRequest       atomic.Pointer[backend.Lease]
	onInspect          func(context.Context, *backend.Inspection) error // may be nil
}

func newCountingStore() *countingStore { return &countingStore{Backend: memory.New(nil)} }

func (s *countingStore) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	s.acquires.Add(1)
	s.firstRequest.CompareAndSwap(nil, &want)
	return s.Backend.Acquire(ctx, want)
}

func (s *countingStore) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	seen, err := s.Backend.Inspect(ctx, key)
	if key == "k" {
		s.inspects.Add(1)
		if s.onInspect != nil {
			err = s.onInspect(ctx, &seen)
		}
	}
	return seen, err
}

// onEachStack runs f in a bubble for each stack of layers. f gets the store, and the top of the
// stack.
func onEachStack(t *testing.T, f func(*testing.T, *countingStore, backend.Backend)) {
	for _, stack := range []string{"alone", "fenced", "move"} {
		t.Run(stack, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				store := newCountingStore()
				switch stack {
				case "alone":
					f(t, store, store)
				case "fenced":
					f(t, store, fencing.Middleware(fencing.NewCounter(1000))(store))
				case "move":
					// Advance the tokens of the old store, so that Inspect shows a token that
					// differs from the token of every grant.
					ahead, err := store.Backend.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "a", TTL: time.Second, Token: backend.MaxToken / 2})
					wantNoErr(t, err)
					wantNoErr(t, store.Release(t.Context(), ahead))
					both, err := move.New(store, memory.New(nil))
					wantNoErr(t, err)
					f(t, store, both)
				}
			})
		})
	}
}

func TestReadersJoinWithoutWrites(t *testing.T) {
	onEachStack(t, func(t *testing.T, store *countingStore, b backend.Backend) {
		m := newTestRWMutex(t, b, nil)
		for range 1200 {
			mustRHold(t, m)
			time.Sleep(10 * ms)
		}
		wantSharedLeases(t, store, 1)
		if acquires, inspects := store.acquires.Load(), store.inspects.Load(); acquires > 4 || inspects > 610 {
			t.Errorf("got %d Acquires and %d Inspects in 12 s, want one in 5 s and one in 20 ms", acquires, inspects)
		}
	})
}

func TestReaderDoesNotMistakeOtherReadersForItsLostLease(t *testing.T) {
	onEachStack(t, func(t *testing.T, store *countingStore, b backend.Backend) {
		m := newTestRWMutex(t, b, nil)
		older := mustRHold(t, m)
		mustRHold(t, m)
		wantNoErr(t, store.Release(t.Context(), *store.firstRequest.Load()))
		time.Sleep(20 * ms)
		mustRHold(t, newTestRWMutex(t, store, nil))
		later := mustRHold(t, m)
		<-older.Lost()
		wantNoErr(t, later.Err())
	})
}

func TestJoiningReadersNoticeAWriter(t *testing.T) {
	for name, c := range map[string]struct {
		handOver, within time.Duration
		waiting          int
		err              error
	}{
		"Inspect sees it":       {waiting: 1, within: 20 * ms},
		"without HandOver":      {waiting: 1, handOver: -1},
		"Inspect does not know": {waiting: -1, within: 20 * ms},
		"Inspect fails":         {err: errLinkDown, within: 20 * ms},
		"Inspect overlooks it":  {waiting: 0, within: 5*time.Second + 20*ms},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				store := newCountingStore()
				store.onInspect = func(_ context.Context, seen *backend.Inspection) error {
					seen.Waiting = min(seen.Waiting, c.waiting)
					return c.err
				}
				m := newTestRWMutex(t, store, &mutex.Options{HandOver: c.handOver})
				mustRHold(t, m)
				mustRHold(t, m)
				beginCall(t.Context(), newTestRWMutex(t, store, nil).Hold)
				for begin := time.Now(); !beginCall(t.Context(), m.RHold).isWaiting(); time.Sleep(10 * ms) {
					if waited := time.Since(begin); waited >= c.within {
						t.Fatalf("a reader got past a writer that had waited for %v", waited)
					}
				}
			})
		})
	}
}

func TestTryRLockNoticesAWriterAtOnce(t *testing.T) {
	onEachStack(t, func(t *testing.T, store *countingStore, b backend.Backend) {
		m := newTestRWMutex(t, b, nil)
		mustRHold(t, m)
		mustRHold(t, m)
		beginCall(t.Context(), newTestRWMutex(t, store, nil).Hold)
		wantErr(t, m.TryRLock(t.Context()), mutex.ErrHeld)
	})
}

func TestLastReaderCanUnlockWhileAnotherInspects(t *testing.T) {
	for _, then := range []string{"joins", "is cancelled", "is closed", "gets an error"} {
		t.Run(then, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				store := newCountingStore()
				store.onInspect = func(ctx context.Context, _ *backend.Inspection) error {
					if sleep.For(ctx, 10*ms) && then == "gets an error" {
						return errors.ErrUnsupported
					}
					return ctx.Err()
				}
				m, begin := newTestRWMutex(t, store, nil), time.Now()
				first := mustRHold(t, m)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				second := beginCall(ctx, m.RHold)
				wantNoErr(t, first.Unlock(t.Context()))

				wantAcquires := int64(1)
				switch then {
				case "is cancelled":
					cancel()
					<-second.done
					wantErr(t, second.err, context.Canceled)
					wantElapsed(t, begin, 0)
				case "is closed":
					wantNoErr(t, m.Session().Close(t.Context()))
					<-second.done
					wantErr(t, second.err, mutex.ErrClosed)
					wantElapsed(t, begin, 0)
				case "gets an error":
					wantAcquires = 2
					fallthrough
				default:
					h := second.mustSucceed(t)
					wantSharedLeases(t, store.Backend, 1)
					wantNoErr(t, h.Unlock(t.Context()))
				}
				synctest.Wait()
				wantKeyFree(t, store.Backend)
				if acquires, locals := store.acquires.Load(), m.Session().LocalLocks(); acquires != wantAcquires || locals != 0 {
					t.Errorf("got %d Acquires and %d local locks, want %d and none", acquires, locals, wantAcquires)
				}
			})
		})
	}
}

// latencyLayer delays each request by 30 ms.
var latencyLayer = backend.NewLayer(backend.Hooks{
	Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if !sleep.For(ctx, 30*ms) {
			return backend.Reply{}, ctx.Err()
		}
		return c.Next(ctx)
	},
})

func TestSharedLeaseIsKeptWhileANewReaderChecksForWriters(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := newCountingStore()
		m := newTestRWMutex(t, latencyLayer(store), nil)
		last := mustRHold(t, m)
		for begin := time.Now(); time.Since(begin) < 4*time.Second; time.Sleep(20 * ms) {
			next := beginCall(t.Context(), m.RHold)
			wantNoErr(t, last.Unlock(t.Context()))
			last = next.mustSucceed(t)
		}
		if got := store.acquires.Load(); got != 1 {
			t.Errorf("got %d Acquires, want 1", got)
		}
	})
}

// After a slow write, readers have piled up, and each reaches the front of the session's queue with
// less time left than one request takes. Later reads must succeed again.
func TestReadersWithDeadlinesRecoverFromASlowWrite(t *testing.T) {
	for name, writers := range map[string]func(backend.Backend) backend.Backend{
		"writer queues": func(b backend.Backend) backend.Backend { return b },
		"writer polls":  func(b backend.Backend) backend.Backend { return coreOnlyBackend{b} },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				store := memory.New(nil)
				m, writer := newTestRWMutex(t, latencyLayer(store), nil), newTestRWMutex(t, writers(store), nil)
				var all sync.WaitGroup
				all.Go(func() {
					time.Sleep(time.Second)
					ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
					defer cancel()
					wantNoErr(t, writer.Do(ctx, func(ctx context.Context) error { time.Sleep(2 * time.Second); return ctx.Err() }))
				})
				var failed atomic.Int64
				for begin := time.Now(); time.Since(begin) < 10*time.Second; time.Sleep(10 * ms) {
					counts := time.Since(begin) >= 8*time.Second
					all.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), 500*ms)
						defer cancel()
						err := m.RDo(ctx, func(context.Context) error { time.Sleep(100 * ms); return nil })
						if err != nil && counts {
							failed.Add(1)
						}
					})
				}
				all.Wait()
				if n := failed.Load(); n > 0 {
					t.Errorf("%d of the last 200 reads have failed", n)
				}
			})
		})
	}
}
