package mutex_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

// wantCloseToTake closes s with a context that has ended.
func wantCloseToTake(t *testing.T, s *mutex.Session, d time.Duration) {
	t.Helper()
	begin := time.Now()
	wantNoErr(t, s.Close(cancelledContext(t)))
	wantElapsed(t, begin, d)
}

func TestCloseWaitsForALockerToUnlock(t *testing.T) {
	type lockFunc func(context.Context, *mutex.RWMutex) (unlock func())
	lock := func(l sync.Locker) func() {
		l.Lock()
		return l.Unlock
	}
	for name, hold := range map[string]lockFunc{
		"Leased":  func(ctx context.Context, m *mutex.RWMutex) func() { return lock(mutex.Locker(ctx, m.Leased)) },
		"RWMutex": func(ctx context.Context, m *mutex.RWMutex) func() { return lock(mutex.Locker(ctx, m)) },
		"writer":  func(ctx context.Context, m *mutex.RWMutex) func() { return lock(mutex.RWLocker(ctx, m)) },
		"reader":  func(ctx context.Context, m *mutex.RWMutex) func() { return lock(mutex.RWLocker(ctx, m).RLocker()) },
		"a user's Mutex": func(ctx context.Context, m *mutex.RWMutex) func() {
			return lock(mutex.Locker(ctx, struct{ mutex.Mutex }{m}))
		},
		"TryLock": func(ctx context.Context, m *mutex.RWMutex) func() {
			l := mutex.Locker(ctx, m)
			l.TryLock()
			return l.Unlock
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, async := range []bool{false, true} {
				runInBubble(t, func(t *testing.T) {
					var told reportLog
					b := memory.New(nil)
					// With this TTL, the hold has to be renewed while Close waits.
					s := newSession(t, b, &mutex.Options{TTL: 300 * ms, AsyncUnlock: async, Report: told.report})
					unlock := hold(t.Context(), s.RWMutex("k"))
					time.AfterFunc(900*ms, func() {
						wantErr(t, newMutex(t, b, nil).TryLock(t.Context()), mutex.ErrHeld)
						unlock()
					})
					wantCloseToTake(t, s, 900*ms)
					wantKeyFree(t, b)
					told.want(t)
				})
			}
		})
	}
}

func TestAllLockersAndCallsOfCloseShareOneSecond(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s := newSession(t, memory.New(nil), &mutex.Options{Report: func(string, error) {}})
		mutex.Locker(t.Context(), s.Mutex("a")).Lock()
		mutex.RWLocker(t.Context(), s.RWMutex("b")).RLock()
		time.Sleep(time.Minute)
		var first sync.WaitGroup
		first.Go(func() { wantCloseToTake(t, s, time.Second) })
		time.Sleep(400 * ms)
		wantCloseToTake(t, s, 600*ms)
		first.Wait()
		wantCloseToTake(t, s, 0)
	})
}

func TestCloseRefusesCallsButKeepsHoldsWhileItWaitsForALocker(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		ctx := t.Context()
		s := newSession(t, memory.New(nil), nil)
		l := mutex.Locker(ctx, s.Mutex("k"))
		l.Lock()
		h := mustHold(t, s.Mutex("other"))
		wantNoErr(t, s.RWMutex("read").RLock(ctx))
		wantNoErr(t, errorOf(s.Semaphore("pool", 2).Acquire(ctx, 2)))
		var all sync.WaitGroup
		all.Go(func() { wantErr(t, s.Mutex("k").Lock(ctx), mutex.ErrClosed) })
		all.Go(func() { wantErr(t, s.Mutex("read").Lock(ctx), mutex.ErrClosed) })
		all.Go(func() { wantErr(t, errorOf(s.All("a", "k").Hold(ctx)), mutex.ErrClosed) })
		all.Go(func() { wantErr(t, errorOf(s.Semaphore("pool", 2).Acquire(ctx, 1)), mutex.ErrClosed) })
		synctest.Wait()

		go func() {
			all.Wait()
			wantErr(t, s.Mutex("free").Lock(ctx), mutex.ErrClosed)
			time.Sleep(500 * ms)
			wantNoErr(t, h.Renew(ctx))
			wantNoErr(t, errorOf(h.Wanted(ctx)))
			l.Unlock()
		}()
		wantCloseToTake(t, s, 500*ms)
		if got := lossReason(h); got != mutex.Closed {
			t.Errorf("got the reason %q, want %q", got, mutex.Closed)
		}
	})
}

// After MaxHold the key stays locked for the rest of the term, and still protects the holder.
func TestCloseWaitsForALockerWhoseHoldIsLost(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		s := newSession(t, memory.New(nil), &mutex.Options{MaxHold: time.Minute, Report: told.report})
		l := mutex.Locker(t.Context(), s.Mutex("k"))
		l.Lock()
		time.Sleep(time.Minute)
		told.want(t, "max_hold")
		time.AfterFunc(100*ms, l.Unlock)
		wantCloseToTake(t, s, 100*ms)
	})
}

func TestCloseWaitsForALockerAfterAnotherReaderHasLeft(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s := newSession(t, memory.New(nil), nil)
		m := s.RWMutex("k")
		l := mutex.RWLocker(t.Context(), m)
		l.RLock()
		wantNoErr(t, m.RLock(t.Context()))
		wantNoErr(t, m.RUnlock(t.Context()))
		time.AfterFunc(100*ms, l.RUnlock)
		wantCloseToTake(t, s, 100*ms)
	})
}

func TestCloseDoesNotWaitWithoutTheHolderOfALocker(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *mutex.RWMutex, *mutex.SyncRWMutex){
		"a failed TryLock": func(t *testing.T, m *mutex.RWMutex, l *mutex.SyncRWMutex) {
			wantNoErr(t, m.Lock(t.Context()))
			l.TryLock()
		},
		"another reader stays": func(t *testing.T, m *mutex.RWMutex, l *mutex.SyncRWMutex) {
			wantNoErr(t, m.RLock(t.Context()))
			l.RLock()
			defer l.RUnlock()
		},
		"unlocked without the Locker": func(t *testing.T, m *mutex.RWMutex, l *mutex.SyncRWMutex) {
			l.Lock()
			wantNoErr(t, m.Current().Unlock(t.Context()))
			l.RLock()
			wantNoErr(t, m.RUnlock(t.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				s := newSession(t, memory.New(nil), nil)
				prepare(t, s.RWMutex("k"), mutex.RWLocker(t.Context(), s.RWMutex("k")))
				wantCloseToTake(t, s, 0)
			})
		})
	}
}

// A reader that joins an older lease gives up its own before it returns. If Close begins meanwhile,
// it does not know that it should wait for this reader.
func TestLockerDoesNotBeginToReadAfterCloseHasBegun(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memoryWithSlowOp(backend.OpRelease, 100*ms)
		s := newSession(t, b, &mutex.Options{Report: func(string, error) {}})
		l := mutex.RWLocker(t.Context(), s.RWMutex("k"))
		l.RLock()
		time.Sleep(time.Minute)
		time.AfterFunc(50*ms, func() { wantNoErr(t, s.Close(context.Background())) })
		wantErr(t, recoverError(l.RLock), mutex.ErrClosed)
	})
}

// memoryWithSlowOp returns a backend on which each call of op takes d.
func memoryWithSlowOp(op backend.Op, d time.Duration) backend.Backend {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == op {
			time.Sleep(d)
		}
		return c.Next(ctx)
	}})(memory.New(nil))
}

// holdLockerFor locks a Locker of s, and unlocks it in the background after d.
func holdLockerFor(t *testing.T, s *mutex.Session, d time.Duration) {
	l := mutex.Locker(t.Context(), s.Mutex("locker"))
	l.Lock()
	time.AfterFunc(d, l.Unlock)
}

// Each call has its lease when Close begins, but still waits for another request.
func TestNoWorkStartsWhileCloseWaitsForALocker(t *testing.T) {
	type work = func(context.Context) error
	for name, c := range map[string]struct {
		slowOp backend.Op
		call   func(context.Context, *mutex.Session, work) error
	}{
		"Lead":      {backend.OpDescribe, func(ctx context.Context, s *mutex.Session, f work) error { return s.Mutex("k").Lead(ctx, f) }},
		"reader":    {backend.OpRelease, func(ctx context.Context, s *mutex.Session, f work) error { return s.RWMutex("read").RDo(ctx, f) }},
		"semaphore": {backend.OpRelease, func(ctx context.Context, s *mutex.Session, f work) error { return s.Semaphore("k", 3).Do(ctx, 2, f) }},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				s := newSession(t, memoryWithSlowOp(c.slowOp, 100*ms), nil)
				wantNoErr(t, s.RWMutex("read").RLock(t.Context()))
				time.Sleep(time.Minute)
				holdLockerFor(t, s, 500*ms)
				time.AfterFunc(50*ms, func() { wantNoErr(t, s.Close(t.Context())) })
				err := c.call(t.Context(), s, func(context.Context) error {
					t.Error("the work has started")
					return nil
				})
				time.Sleep(time.Second)
				wantErr(t, err, mutex.ErrClosed)
			})
		})
	}
}

func TestMinHoldThatIsLostWhileCloseWaitsForALockerIsReported(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		store := mutextest.New(t)
		s := newSession(t, store.Backend(), &mutex.Options{Report: told.report})
		l := mutex.Locker(t.Context(), s.Mutex("k"))
		l.Lock()
		job := mustHold(t, s.Mutex("job").With(mutex.LockOptions{MinHold: time.Hour}))
		up := store.Down()
		wantNoErr(t, job.Unlock(t.Context()))
		up()
		store.Lose("job")
		time.AfterFunc(950*ms, l.Unlock)
		wantCloseToTake(t, s, 950*ms)
		told.want(t, "may end early", "has ended early")
	})
}

func TestCloseReleasesOtherKeysWhileItWaitsForALockersRelease(t *testing.T) {
	for _, reader := range []bool{false, true} {
		runInBubble(t, func(t *testing.T) {
			var told reportLog
			b := memoryWithSlowOp(backend.OpRelease, 400*ms)
			s := newSession(t, b, &mutex.Options{Report: told.report})
			rw := mutex.RWLocker(t.Context(), s.RWMutex("k"))
			var l sync.Locker = rw
			if reader {
				l = rw.RLocker()
			}
			l.Lock()
			wantNoErr(t, s.Mutex("other").Lock(t.Context()))
			time.AfterFunc(100*ms, l.Unlock)
			wantCloseToTake(t, s, 500*ms)
			wantKeysFree(t, b, "k", "other")
			told.want(t)
		})
	}
}
