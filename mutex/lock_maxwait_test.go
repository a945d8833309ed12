package mutex_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

const maxWait = 3 * time.Second

var withMaxWait = mutex.LockOptions{MaxWait: maxWait}

// A lockedCall runs f under a lock with the options o. The lock needs one of contestedKeys.
type lockedCall func(ctx context.Context, s *mutex.Session, o mutex.LockOptions, f func(context.Context) error) error

var contestedKeys = []string{"k", "k#0"}

// callsWithAFunction has one call for each kind of lock.
var callsWithAFunction = map[string]lockedCall{
	"Do": func(ctx context.Context, s *mutex.Session, o mutex.LockOptions, f func(context.Context) error) error {
		return s.Mutex("k").With(o).Do(ctx, f)
	},
	"RDo": func(ctx context.Context, s *mutex.Session, o mutex.LockOptions, f func(context.Context) error) error {
		return s.RWMutex("k").With(o).RDo(ctx, f)
	},
	"All": func(ctx context.Context, s *mutex.Session, o mutex.LockOptions, f func(context.Context) error) error {
		return s.All("j", "k").With(o).Do(ctx, func(ctx context.Context, _ *mutex.Holds) error { return f(ctx) })
	},
	"Semaphore": func(ctx context.Context, s *mutex.Session, o mutex.LockOptions, f func(context.Context) error) error {
		return s.Semaphore("k", 1).With(o).Do(ctx, 1, f)
	},
}

// holdContestedKeys locks contestedKeys in s, and unlocks them after d.
func holdContestedKeys(t *testing.T, s *mutex.Session, d time.Duration) {
	t.Helper()
	hs, err := s.All(contestedKeys...).Hold(t.Context())
	wantNoErr(t, err)
	time.AfterFunc(d, func() { _ = hs.Unlock(context.Background()) })
}

func TestMaxWaitEndsTheWaitButNotTheFunction(t *testing.T) {
	work := func(ctx context.Context) error {
		time.Sleep(10 * maxWait)
		return ctx.Err()
	}
	for name, call := range callsWithAFunction {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				store := mutextest.New(t)
				s := store.Session(nil)
				for _, holder := range []*mutex.Session{s, store.Session(nil)} {
					holdContestedKeys(t, holder, maxWait+time.Second)
					began := time.Now()
					err := call(t.Context(), s, withMaxWait, work)
					wantErr(t, err, context.DeadlineExceeded, mutex.ErrHeld)
					wantElapsed(t, began, maxWait)
					if err != nil && !strings.Contains(err.Error(), "MaxWait is 3s") {
						t.Errorf("got %q, want an error that names MaxWait", err)
					}
					wantNoErr(t, call(t.Context(), s, withMaxWait, work))
				}
			})
		})
	}
}

// The store never answers, so only MaxWait can end a call before Patience does.
func TestMaxWaitLimitsEveryWayToLock(t *testing.T) {
	for name, call := range map[string]func(context.Context, *mutex.Session) error{
		"Lock":    func(ctx context.Context, s *mutex.Session) error { return limited(s).Lock(ctx) },
		"TryLock": func(ctx context.Context, s *mutex.Session) error { return limited(s).TryLock(ctx) },
		"Hold":    func(ctx context.Context, s *mutex.Session) error { return errorOf(limited(s).Hold(ctx)) },
		"TryHold": func(ctx context.Context, s *mutex.Session) error { return errorOf(limited(s).TryHold(ctx)) },
		"TryDo":   func(ctx context.Context, s *mutex.Session) error { return limited(s).TryDo(ctx, nil) },
		"RLock":   func(ctx context.Context, s *mutex.Session) error { return limited(s).RLock(ctx) },
		"TryRDo":  func(ctx context.Context, s *mutex.Session) error { return limited(s).TryRDo(ctx, nil) },
		"ForLeader": func(ctx context.Context, s *mutex.Session) error {
			return errorOf(limited(s).ForLeader().Hold(ctx))
		},
		"All.TryHold": func(ctx context.Context, s *mutex.Session) error {
			return errorOf(s.All("j", "k").With(withMaxWait).TryHold(ctx))
		},
		"TryAcquire": func(ctx context.Context, s *mutex.Session) error {
			return errorOf(s.Semaphore("k", 2).With(withMaxWait).TryAcquire(ctx, 1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				s, began := newSession(t, newSilentStore(), nil), time.Now()
				wantErr(t, call(t.Context(), s), context.DeadlineExceeded, backend.ErrUnavailable)
				wantElapsed(t, began, maxWait)
			})
		})
	}
}

func limited(s *mutex.Session) *mutex.RWMutex { return s.RWMutex("k").With(withMaxWait) }

// silentStore answers no Acquire. If firstAnswer is set, it gives the error of the first Acquire.
type silentStore struct {
	backend.Backend
	firstAnswer func() error
	wasAsked    atomic.Bool
}

func newSilentStore() *silentStore { return &silentStore{Backend: memory.New(nil)} }

func (s *silentStore) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if !s.wasAsked.Swap(true) && s.firstAnswer != nil {
		return backend.Lease{}, s.firstAnswer()
	}
	return silentAcquire(ctx, want)
}

func TestMaxWaitIsSetAndKeptLikeTheOtherOptions(t *testing.T) {
	const patience = 2 * maxWait
	longer := mutex.LockOptions{MaxWait: 2 * patience}
	for name, c := range map[string]struct {
		derive func(*mutex.Leased) *mutex.Leased
		want   time.Duration
	}{
		"longer than Patience": {func(m *mutex.Leased) *mutex.Leased { return m.With(longer) }, longer.MaxWait},
		"a default":            {func(m *mutex.Leased) *mutex.Leased { return m.WithDefaults(withMaxWait) }, maxWait},
		"kept by WithDefaults": {func(m *mutex.Leased) *mutex.Leased { return m.With(withMaxWait).WithDefaults(longer) }, maxWait},
		"kept by With": {func(m *mutex.Leased) *mutex.Leased {
			return m.With(withMaxWait).With(mutex.LockOptions{Label: "job"})
		}, maxWait},
		"lifted by Unlimited": {func(m *mutex.Leased) *mutex.Leased {
			return m.With(withMaxWait).With(mutex.LockOptions{MaxWait: mutex.Unlimited})
		}, patience},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				m, began := newMutex(t, newSilentStore(), &mutex.Options{Patience: patience}), time.Now()
				wantErr(t, c.derive(m).Lock(t.Context()), backend.ErrUnavailable)
				wantElapsed(t, began, c.want)
				wantNoErr(t, m.Session().Close(t.Context()))
			})
		})
	}
}

func TestMaxWaitCountsOnceForAJobThatWaitsOutAQuarantine(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := newSilentStore()
		store.firstAnswer = func() error {
			time.Sleep(maxWait / 2)
			return &backend.Error{Op: "acquire", Err: backend.ErrUnavailable, For: 100 * ms, Unsent: true}
		}
		began := time.Now()
		wantErr(t, limited(newSession(t, store, nil)).ForJob().TryLock(t.Context()), context.DeadlineExceeded)
		wantElapsed(t, began, maxWait)
	})
}

func TestLeadIgnoresMaxWait(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := mutextest.New(t)
		holdContestedKeys(t, store.Session(nil), 10*maxWait)
		wantNoErr(t, limited(store.Session(nil)).Lead(t.Context(), func(context.Context) error { return nil }))
	})
}

// waitingMutex is a user's Mutex whose TryLock waits, and which counts the calls of its Lock.
type waitingMutex struct {
	mutex.Mutex
	locks int
}

func (m *waitingMutex) Lock(ctx context.Context) error {
	m.locks++
	return m.Mutex.Lock(ctx)
}

func (m *waitingMutex) TryLock(ctx context.Context) error { return m.Mutex.Lock(ctx) }

// A Lock that timed out and began again would lose its place in the queue.
func TestMaxWaitLimitsOnlyTheTryLockOfALocker(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := mutextest.New(t)
		holdContestedKeys(t, store.Session(nil), 10*maxWait)
		wrapper := &waitingMutex{Mutex: limited(store.Session(nil))}
		mu, began := mutex.Locker(t.Context(), wrapper), time.Now()
		if mu.TryLock() {
			t.Fatal("TryLock has got a lock that is held")
		}
		wantElapsed(t, began, maxWait)

		mu.Lock()
		defer mu.Unlock()
		if wrapper.locks != 1 {
			t.Errorf("the Locker has called Lock %d times, want once", wrapper.locks)
		}
	})
}

func TestLockerOfALeasedObeysMaxWaitOnlyInTryLock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var timedOut atomic.Int32
		s := newSession(t, newSilentStore(), &mutex.Options{Report: func(_ string, err error) {
			if errors.Is(err, context.DeadlineExceeded) {
				timedOut.Add(1)
			}
		}})
		began := time.Now()
		if mutex.Locker(t.Context(), limited(s)).TryLock() {
			t.Fatal("TryLock has got a lock without an answer")
		}
		wantElapsed(t, began, maxWait)

		func() {
			defer func() { _ = recover() }() // Lock panics when its context ends
			mutex.Locker(timeoutContext(t, 3*maxWait), limited(s)).Lock()
		}()
		if got := timedOut.Load(); got != 1 {
			t.Errorf("%d time-outs were reported, want only the one of TryLock", got)
		}
	})
}
