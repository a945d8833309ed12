package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func TestLocalWaiterGetsErrUnavailableIfTheServerIsSilentForASecond(t *testing.T) {
	for name, c := range map[string]struct {
		missedKey string
		misses    int           // the number of calls that miss a deadline of 300 ms
		pause     time.Duration // the pause after the missed deadlines
		answered  bool          // a Lock succeeds after the pause
		asking    time.Duration // how long the goroutine ahead has waited
		wantHeld  bool
	}{
		"one long request":      {asking: time.Second},
		"many short requests":   {missedKey: "k", misses: 4},
		"one missed deadline":   {missedKey: "k", misses: 1, pause: 900 * ms, wantHeld: true},
		"misses of another key": {missedKey: "other", misses: 4},
		"misses long ago":       {missedKey: "k", misses: 4, pause: 2 * time.Second, wantHeld: true},
		"an answer since":       {missedKey: "k", misses: 4, answered: true, wantHeld: true},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnAcquire(silentAcquire)
				s := newSession(t, n, nil)
				defer s.Close(t.Context())
				noWork := func(context.Context) error { return nil }
				m := s.Mutex("k")

				for range c.misses {
					wantErr(t, s.Mutex(c.missedKey).TryDo(contextWithin(t, 300*ms), noWork), context.DeadlineExceeded)
				}
				time.Sleep(c.pause)
				if c.answered {
					n.OnAcquire(n.Inner.Acquire)
					wantNoErr(t, m.Do(t.Context(), noWork))
					n.OnAcquire(silentAcquire)
				}
				go m.TryDo(t.Context(), noWork)
				synctest.Wait()
				time.Sleep(c.asking)

				for _, err := range []error{m.TryDo(t.Context(), noWork), m.Lock(contextWithin(t, 10*ms))} {
					if errors.Is(err, mutex.ErrHeld) != c.wantHeld || errors.Is(err, backend.ErrUnavailable) == c.wantHeld {
						t.Errorf("got %v; want ErrHeld in place of ErrUnavailable: %v", err, c.wantHeld)
					}
				}
			})
		})
	}
}

// contextWithin returns a context that ends after d.
func contextWithin(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// silenceKeys makes a layer under which no call for a key with the prefix gets an answer.
func silenceKeys(prefix string, silent *atomic.Bool) backend.Middleware {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if !silent.Load() || !strings.HasPrefix(c.Keys()[0], prefix) {
			return c.Next(ctx)
		}
		<-ctx.Done()
		return backend.Reply{}, ctx.Err()
	}})
}

// newSessionWithSilentShard returns a session whose keys that begin with "silent" get no answer,
// and a session on the same store that has no faults.
func newSessionWithSilentShard(t *testing.T, store backend.Backend) (s, other *mutex.Session) {
	var silent atomic.Bool
	silent.Store(true)
	s = newSession(t, silenceKeys("silent", &silent)(store), nil)
	other = newSession(t, store, nil)
	t.Cleanup(func() {
		_ = s.Close(t.Context())
		_ = other.Close(t.Context())
	})
	return s, other
}

func wantUnavailable(t *testing.T, err error, want bool) {
	t.Helper()
	if err == nil || errors.Is(err, backend.ErrUnavailable) != want || want && errors.Is(err, mutex.ErrHeld) {
		t.Errorf("got %v; want ErrUnavailable: %v", err, want)
	}
}

func TestEveryKindOfCallMatchesErrUnavailableAfterASecondOfSilence(t *testing.T) {
	type call func(context.Context) error
	for name, prepare := range map[string]func(*testing.T, *mutex.Session) call{
		"Lock":    func(_ *testing.T, s *mutex.Session) call { return s.Mutex("k").Lock },
		"TryLock": func(_ *testing.T, s *mutex.Session) call { return s.Mutex("k").TryLock },
		"RLock":   func(_ *testing.T, s *mutex.Session) call { return s.RWMutex("k").RLock },
		"new keys": func(_ *testing.T, s *mutex.Session) call {
			return func(ctx context.Context) error { return s.Mutex(time.Now().String()).Lock(ctx) }
		},
		"a batch": func(_ *testing.T, s *mutex.Session) call {
			return func(ctx context.Context) error { return errorOf(s.All("a", "b", "c").TryHold(ctx)) }
		},
		"a semaphore that probes first": func(t *testing.T, s *mutex.Session) call {
			pool := s.Semaphore("k", 3)
			wantNoErr(t, errorOf(pool.Acquire(t.Context(), 2)))
			wantErr(t, errorOf(pool.TryAcquire(t.Context(), 2)), mutex.ErrHeld) // its probe finds most slots held
			return func(ctx context.Context) error { return errorOf(pool.Acquire(ctx, 1)) }
		},
		"Import": func(t *testing.T, s *mutex.Session) call {
			h := mustHold(t, s.Mutex("k"))
			credential, _, err := h.Export(t.Context(), time.Minute)
			wantNoErr(t, errors.Join(err, h.Unlock(t.Context())))
			return func(ctx context.Context) error { return errorOf(s.Import(ctx, credential)) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				var frozen atomic.Bool
				s := newSession(t, silenceKeys("", &frozen)(memory.New(nil)), nil)
				defer s.Close(t.Context())
				call := prepare(t, s)
				frozen.Store(true)
				defer frozen.Store(false)
				for i := 1; i <= 5; i++ {
					err := call(contextWithin(t, 400*ms))
					wantErr(t, err, context.DeadlineExceeded)
					wantUnavailable(t, err, i >= 3)
				}
				wantUnavailable(t, call(cancelledContext(t)), false) // it has asked for no answer
			})
		})
	}
}

func TestQueryWithAnEndedContextNeitherReportsNorProlongsASilence(t *testing.T) {
	for name, query := range map[string]func(context.Context, *mutex.Session) error{
		"Inspect": func(ctx context.Context, s *mutex.Session) error { return errorOf(s.Inspect(ctx, "k")) },
		"Leader":  func(ctx context.Context, s *mutex.Session) error { return errorOf(s.Mutex("k").Leader(ctx)) },
		"List":    func(ctx context.Context, s *mutex.Session) error { return errorOf(s.List(ctx, "k")) },
		"Revoke":  func(ctx context.Context, s *mutex.Session) error { return s.Revoke(ctx, "k", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				s, _ := newSessionWithSilentShard(t, memory.New(nil))
				ctx := contextWithin(t, 2*time.Second)
				wantUnavailable(t, errorOf(s.Inspect(ctx, "silent")), true)
				for range 3 {
					time.Sleep(500 * ms)
					err := query(ctx, s)
					wantErr(t, err, context.DeadlineExceeded)
					wantUnavailable(t, err, false)
				}
				wantUnavailable(t, errorOf(s.Inspect(contextWithin(t, ms), "silent")), false)
			})
		})
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestCallOfAHoldMatchesErrUnavailableAfterASecondOfSilence(t *testing.T) {
	for name, call := range map[string]func(*mutex.Hold, context.Context) error{
		"Unlock": (*mutex.Hold).Unlock,
		"Renew":  (*mutex.Hold).Renew,
		"Export": func(h *mutex.Hold, ctx context.Context) error {
			_, _, err := h.Export(ctx, time.Minute)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				var frozen atomic.Bool
				s := newSession(t, silenceKeys("", &frozen)(memory.New(nil)), nil)
				defer s.Close(t.Context())
				first, second := mustHold(t, s.Mutex("first")), mustHold(t, s.Mutex("second"))
				frozen.Store(true)
				defer frozen.Store(false)
				wantUnavailable(t, call(first, contextWithin(t, 100*ms)), name == "Unlock") // Unlock always waits a second
				wantUnavailable(t, call(second, contextWithin(t, time.Second)), true)
			})
		})
	}
}

func TestQueryMatchesErrUnavailableAfterASecondOfSilence(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var frozen atomic.Bool
		s := newSession(t, silenceKeys("", &frozen)(memory.New(nil)), &mutex.Options{TTL: time.Minute})
		defer s.Close(t.Context())
		h := mustHold(t, s.Mutex("k"))
		frozen.Store(true)
		defer frozen.Store(false)
		for op, query := range map[string]func(context.Context) error{
			"Inspect": func(ctx context.Context) error { return errorOf(s.Inspect(ctx, "k")) },
			"Leader":  func(ctx context.Context) error { return errorOf(s.Mutex("k").Leader(ctx)) },
			"List":    func(ctx context.Context) error { return errorOf(s.List(ctx, "k")) },
			"Wanted":  func(ctx context.Context) error { return errorOf(h.Wanted(ctx)) },
			"Revoke":  func(ctx context.Context) error { return s.Revoke(ctx, "k", h.Token()) },
		} {
			if err := query(contextWithin(t, 2*time.Second)); !errors.Is(err, backend.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: got %v, want ErrUnavailable and the context's error", op, err)
			}
		}
	})
}

func TestUnansweredReleaseBeginsTheSilence(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var frozen atomic.Bool
		s := newSession(t, silenceKeys("", &frozen)(memory.New(nil)), &mutex.Options{TTL: time.Minute})
		first, second := mustHold(t, s.Mutex("first")), mustHold(t, s.Mutex("second"))
		frozen.Store(true)
		wantUnavailable(t, first.Unlock(contextWithin(t, 2*time.Second)), true)
		wantUnavailable(t, s.Mutex("third").Lock(contextWithin(t, 100*ms)), true)
		wantUnavailable(t, second.Renew(contextWithin(t, 100*ms)), true)
		wantUnavailable(t, s.Close(contextWithin(t, 100*ms)), true)
	})
}

func TestLargeUnlockDoesNotBlameAStoreThatAnswers(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s := newSession(t, n, &mutex.Options{TTL: time.Minute})
		defer s.Close(t.Context())
		keys := make([]string, 1000)
		for i := range keys {
			keys[i] = fmt.Sprint(i)
		}
		hs, err := s.All(keys...).Hold(t.Context())
		wantNoErr(t, err)
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(400 * ms):
				return n.Inner.Release(ctx, l)
			}
		})
		wantUnavailable(t, hs.Unlock(contextWithin(t, 500*ms)), false)
	})
}

func TestLockThatWaitsForTheReleaseOfAnOldLeaseLearnsOfTheSilence(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s := newSession(t, n, &mutex.Options{Linger: 10 * ms})
		defer s.Close(t.Context())
		wantNoErr(t, s.Mutex("k").Do(t.Context(), doNothing))
		n.OnRelease(neverAnswer)
		defer n.OnRelease(nil)
		err := s.Mutex("k").With(mutex.LockOptions{TTL: time.Minute}).Lock(contextWithin(t, time.Second))
		wantErr(t, err, context.DeadlineExceeded, backend.ErrUnavailable)
		wantPrefix(t, err, `lock "k": no answer`)
	})
}

func TestAllConcurrentCallersLearnOfTheSilence(t *testing.T) {
	for name, c := range map[string]struct {
		keys  int
		apart time.Duration
	}{
		"one key, one after the other": {keys: 1, apart: 50 * ms},
		"one key, at once":             {keys: 1},
		"more keys than may be sent":   {keys: 10},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnAcquire(silentAcquire)
				s := newSession(t, n, &mutex.Options{MaxInFlight: 2})
				defer s.Close(t.Context())
				var all sync.WaitGroup
				for i := range 20 {
					all.Go(func() {
						err := s.Mutex(fmt.Sprint(i % c.keys)).Lock(contextWithin(t, 2*time.Second))
						wantErr(t, err, context.DeadlineExceeded)
						wantUnavailable(t, err, true)
					})
					if c.apart > 0 {
						time.Sleep(c.apart)
					}
				}
				all.Wait()
			})
		})
	}
}

func TestEveryAnswerEndsTheSilence(t *testing.T) {
	for name, c := range map[string]struct {
		ask             func(context.Context, *mutex.Session, *mutex.Hold) error
		wantUnavailable bool
	}{
		"no request": {ask: func(context.Context, *mutex.Session, *mutex.Hold) error { return nil }, wantUnavailable: true},
		"a grant":    {ask: func(ctx context.Context, s *mutex.Session, _ *mutex.Hold) error { return s.Mutex("free").Lock(ctx) }},
		"a renewal":  {ask: func(ctx context.Context, _ *mutex.Session, h *mutex.Hold) error { return h.Renew(ctx) }},
		"a release":  {ask: func(ctx context.Context, _ *mutex.Session, h *mutex.Hold) error { return h.Unlock(ctx) }},
		"an Inspect": {ask: func(ctx context.Context, s *mutex.Session, _ *mutex.Hold) error { return errorOf(s.Inspect(ctx, "k")) }},
		"a List":     {ask: func(ctx context.Context, s *mutex.Session, _ *mutex.Hold) error { return errorOf(s.List(ctx, "k")) }},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				s, _ := newSessionWithSilentShard(t, memory.New(nil))
				h := mustHold(t, s.Mutex("k"))
				time.Sleep(1100 * ms) // the holder has described itself, and its renewal is not due yet
				wantUnavailable(t, s.Mutex("silent").Lock(contextWithin(t, 600*ms)), false)
				wantNoErr(t, c.ask(t.Context(), s, h))
				wantUnavailable(t, s.Mutex("silent").Lock(contextWithin(t, 600*ms)), c.wantUnavailable)
			})
		})
	}
}

func TestSilentShardIsNoticedOnlyByALongRequestWhileAPollGetsAnswers(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, other := newSessionWithSilentShard(t, struct{ backend.Backend }{memory.New(nil)}) // has no Wait
		mustHold(t, other.Mutex("k"))
		go s.Mutex("k").Lock(t.Context())
		for range 10 {
			wantUnavailable(t, s.Mutex("silent").TryLock(contextWithin(t, 300*ms)), false)
		}
		err := s.Mutex("silent").Lock(contextWithin(t, 1500*ms))
		wantUnavailable(t, err, true)
		if want := "no answer for 1.5s"; !strings.HasSuffix(fmt.Sprint(err), want) {
			t.Errorf("got %v, want the ending %s", err, want)
		}
	})
}

func TestCallBehindAHolderGetsErrHeldWhileNothingIsAnswered(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, other := newSessionWithSilentShard(t, memory.New(nil))
		mustHold(t, other.Mutex("held elsewhere"))
		go s.Mutex("held elsewhere").Lock(t.Context())
		mustHold(t, s.Mutex("held here"))
		go s.Mutex("silent").Lock(t.Context())
		time.Sleep(2500 * ms) // the last answer, to the holder's description, is 1.5 s old

		wantUnavailable(t, s.Mutex("silent too").Lock(contextWithin(t, ms)), true)
		for _, key := range []string{"held elsewhere", "held here"} {
			for _, err := range []error{s.Mutex(key).TryLock(t.Context()), s.Mutex(key).Lock(contextWithin(t, ms))} {
				wantErr(t, err, mutex.ErrHeld)
				wantUnavailable(t, err, false)
			}
		}
	})
}

func TestSemaphoreThatHasSeenHoldersGetsErrHeldWhileNothingIsAnswered(t *testing.T) {
	for _, holders := range []string{"here", "elsewhere"} {
		runInBubble(t, func(t *testing.T) {
			var frozen atomic.Bool
			store := memory.New(nil)
			s, other := newSession(t, silenceKeys("", &frozen)(store), nil), newSession(t, store, nil)
			defer s.Close(t.Context())
			defer other.Close(t.Context())
			defer frozen.Store(false)
			if holders == "here" {
				wantNoErr(t, errorOf(s.Semaphore("k", 2).Acquire(t.Context(), 2)))
				frozen.Store(true)
			} else {
				wantNoErr(t, errorOf(other.Semaphore("k", 2).Acquire(t.Context(), 2)))
				time.AfterFunc(100*ms, func() { frozen.Store(true) })
			}
			err := errorOf(s.Semaphore("k", 2).Acquire(contextWithin(t, 3*time.Second), 1))
			wantErr(t, err, context.DeadlineExceeded, mutex.ErrHeld)
			wantUnavailable(t, err, false)
		})
	}
}

func TestSemaphoreErrorNamesOneCall(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		refuse := backend.NewLayer(backend.Hooks{Around: func(_ context.Context, c backend.Call) (backend.Reply, error) {
			refused := backend.Unavailable(errors.New("refused"))
			return backend.Reply{}, &backend.Error{Op: string(c.Op), Key: c.Keys()[0], Node: "db", Err: refused}
		}})
		s := newSession(t, refuse(memory.New(nil)), nil)
		defer s.Close(t.Context())
		err := errorOf(s.Semaphore("k", 2).TryAcquire(t.Context(), 1))
		if err == nil || strings.Contains(err.Error(), "k#") {
			t.Errorf("got %v, want an error that names only the semaphore's key", err)
		}
	})
}

func TestTryAcquireTakesAFreeSlotWhileAnotherShardIsSilent(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			time.Sleep(10 * ms)
			return n.Inner.Acquire(ctx, l)
		})
		s, _ := newSessionWithSilentShard(t, n)
		go s.Mutex("silent").Lock(t.Context())
		time.Sleep(2 * time.Second)

		const slots = 8
		var all sync.WaitGroup
		for range slots {
			all.Go(func() { wantNoErr(t, errorOf(s.Semaphore("pool", slots).TryAcquire(t.Context(), 1))) })
		}
		synctest.Wait() // each slot is being asked for
		wantUnavailable(t, errorOf(s.Semaphore("pool", slots).TryAcquire(t.Context(), 1)), true)
		all.Wait()
	})
}

func TestShortDeadlinesDoNotCallTheServerSilent(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, _ := newSessionWithSilentShard(t, memory.New(nil))
		var err error
		for range 10 {
			err = s.Mutex("silent").TryLock(contextWithin(t, 150*ms))
		}
		const want = `lock "silent": context deadline exceeded: no request was answered in time for 1.5s`
		if fmt.Sprint(err) != want {
			t.Errorf("got %v, want %s", err, want)
		}
	})
}

func TestLockThatOutlastsItsPatienceNamesTheSilentNode(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return backend.Lease{}, &backend.Error{Op: "acquire", Key: l.Key, Node: "db", Err: ctx.Err()}
		})
		const want = `acquire "k": db: unavailable: no answer for 45s`
		if err := newMutex(t, n, nil).Lock(t.Context()); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	})
}

func TestOldFailureDoesNotHideTheSilenceAfterIt(t *testing.T) {
	for name, waitFor45s := range map[string]func(context.Context, *mutex.Leased) error{
		"one long call": func(ctx context.Context, m *mutex.Leased) error { return m.Lock(ctx) },
		"many short calls": func(ctx context.Context, m *mutex.Leased) (err error) {
			for range 90 {
				ctx, cancel := context.WithTimeout(ctx, 500*ms)
				err = m.TryDo(ctx, doNothing)
				cancel()
			}
			return err
		},
	} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
				n.OnAcquire(silentAcquire)
				return backend.Lease{}, backend.Unavailable(errors.New("LOADING"))
			})
			const want = " for 45s; before that: unavailable: LOADING"
			if err := waitFor45s(t.Context(), newMutex(t, n, nil)); err == nil || !strings.HasSuffix(err.Error(), want) {
				t.Errorf("%s: got %v, want the ending %s", name, err, want)
			}
		})
	}
}
