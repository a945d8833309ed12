package redsync_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func newSession(t *testing.T, b backend.Backend) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, &mutex.Options{MaxHold: time.Minute, Report: func(_ string, err error) { t.Log(err) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close(context.Background()) })
	return s
}

func TestLossBeforeTheExpiryIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lost := make(chan string, 10)
		s, err := mutex.NewSession(memory.New(nil), &mutex.Options{Report: func(key string, err error) {
			if errors.Is(err, mutex.ErrLost) {
				lost <- key
			}
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		mustLock(t, redsync.On(s).NewMutex("left to expire"))
		m := mustLock(t, redsync.On(s).NewMutex("revoked", redsync.WithExpiry(time.Hour)))
		if err := s.Revoke(t.Context(), "revoked", m.FencingToken()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n := len(lost); n != 1 || <-lost != "revoked" {
			t.Errorf("got %d reports of a loss, want one, for the revoked lock", n)
		}
	})
}

func TestLockOnASessionOutlastsAnOutageWithinItsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New(nil)
		link := backendtest.New(store)
		m := mustLock(t, redsync.On(newSession(t, link)).NewMutex("k", redsync.WithExpiry(10*time.Minute)))

		link.OnRequest(func(context.Context, backendtest.Call) error { return backend.ErrUnavailable })
		if ok, err := m.Extend(); ok || !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("Extend during the outage: got %v, %v, want %v", ok, err, backend.ErrUnavailable)
		}
		time.Sleep(9 * time.Minute)
		if err := redsync.On(newSession(t, store)).NewMutex("k").TryLock(); err == nil {
			t.Error("another process got the lock before its expiry")
		}
		link.OnRequest(nil)
		mustUnlock(t, m)
	})
}

func TestRenewingLockOutlastsAnOutageWithinItsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New(nil)
		link := backendtest.New(store)
		m := mustLock(t, redsync.Renewing(newSession(t, link)).NewMutex("k", redsync.WithExpiry(30*time.Second)))
		link.OnRequest(func(context.Context, backendtest.Call) error { return backend.ErrUnavailable })
		time.Sleep(25 * time.Second)
		if err := redsync.On(newSession(t, store)).NewMutex("k").TryLock(); err == nil {
			t.Error("another process got the lock before its expiry")
		}
		link.OnRequest(nil)
		time.Sleep(25 * time.Second)
		mustUnlock(t, m)
	})
}

func TestExtendAndValidOnASessionAskTheStore(t *testing.T) {
	for name, ask := range map[string]func(*redsync.Mutex) (bool, error){
		"Extend": (*redsync.Mutex).Extend,
		"Valid":  (*redsync.Mutex).Valid,
	} {
		link := backendtest.New(memory.New(nil))
		m := mustLock(t, redsync.On(newSession(t, link)).NewMutex("k", redsync.WithExpiry(time.Hour)))
		if ok, err := ask(m); !ok {
			t.Errorf("%s of a held lock: %v", name, err)
		}
		link.OnRenew(func(context.Context, backend.Lease) error { return backend.ErrLost })
		if ok, _ := ask(m); ok {
			t.Errorf("%s is true for a key that the store has lost", name)
		}
	}
}

func TestLockOnASessionEndsAtItsExpiryOrMaxHold(t *testing.T) {
	for name, c := range map[string]struct {
		on           func(*mutex.Session) *redsync.Redsync
		expiry, want time.Duration
	}{
		"an expiry below the shortest term":      {redsync.On, 2 * time.Millisecond, 3 * time.Millisecond},
		"an expiry beyond TTL and MaxHold":       {redsync.On, 2 * time.Minute, 3 * time.Minute},
		"renewed until MaxHold":                  {redsync.Renewing, time.Second, time.Minute},
		"renewed, with an expiry beyond MaxHold": {redsync.Renewing, 90 * time.Second, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rs, began := c.on(newSession(t, memory.New(nil))), time.Now()
				first := mustLock(t, rs.NewMutex("k", redsync.WithExpiry(c.expiry)))
				time.Sleep(c.expiry / 2)
				if ok, err := first.Extend(); !ok {
					t.Fatal(err)
				}
				next := mustLock(t, rs.NewMutex("k", redsync.WithRetryDelay(time.Hour)))
				if got := time.Since(began); (got - c.want).Abs() > c.want/100 {
					t.Errorf("the next got the lock after %v, want %v", got, c.want)
				}
				if first.Until().After(time.Now()) || next.FencingToken() <= first.FencingToken() {
					t.Error("the first hold is still valid, or its token is not the smaller")
				}
				if _, err := first.Unlock(); !errors.Is(err, redsync.ErrLockAlreadyExpired) {
					t.Errorf("late unlock: got %v, want %v", err, redsync.ErrLockAlreadyExpired)
				}
				mustUnlock(t, next)
			})
		})
	}
}

func TestWaiterOnASessionKeepsItsQueuePositionAcrossRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New(nil)
		holder := mustLock(t, redsync.On(newSession(t, store)).NewMutex("k"))
		order := make(chan int)
		for i := range 5 {
			m := redsync.On(newSession(t, store)).NewMutex("k")
			go func() {
				if err := m.Lock(); err != nil {
					t.Error(err)
				}
				order <- i
				_, _ = m.Unlock()
			}()
			time.Sleep(300 * time.Millisecond)
		}
		mustUnlock(t, holder)
		for want := range 5 {
			if got := <-order; got != want {
				t.Errorf("got waiter %d, want %d", got, want)
			}
		}
	})
}

func TestSessionRefusesWhatItCannotDo(t *testing.T) {
	rs := redsync.On(newSession(t, memory.New(nil)))
	if _, err := rs.NewMutex("k", redsync.WithValue("v")).Unlock(); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("WithValue: got %v, want %v", err, errors.ErrUnsupported)
	}
	for _, m := range []*redsync.Mutex{rs.NewMutex(""), rs.NewMutex("k", redsync.WithExpiry(0)), redsync.On(nil).NewMutex("k")} {
		err := m.Lock()
		if _, ok := errors.AsType[*backend.InvalidError](err); !ok {
			t.Errorf("got %v, want an *InvalidError", err)
		}
	}
}

func TestTriesWithoutPausesTakeTimeOnASession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rs := redsync.On(newSession(t, memory.New(nil)))
		mustLock(t, rs.NewMutex("k", redsync.WithExpiry(200*time.Millisecond)))
		mustUnlock(t, mustLock(t, rs.NewMutex("k", redsync.WithTries(20000), redsync.WithRetryDelay(0))))
	})
}

func TestRepeatedLockWithFewTriesDoesNotStarve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New(nil)
		for range 3 {
			rival := newSession(t, store).Mutex("k")
			go func() {
				for rival.Lock(t.Context()) == nil {
					sleep.For(t.Context(), 101*time.Millisecond)
					_ = rival.Unlock(t.Context())
				}
			}()
		}
		synctest.Wait()
		m := redsync.On(newSession(t, store)).NewMutex("k", redsync.WithTries(3), redsync.WithRetryDelay(20*time.Millisecond))
		for begin := time.Now(); m.Lock() != nil; {
			if time.Since(begin) > time.Second {
				t.Fatal("it has missed its turn")
			}
		}
		mustUnlock(t, m)
	})
}

func TestContextEndsBeforeAnotherHasTheLock(t *testing.T) {
	for name, c := range map[string]struct {
		on             func(*mutex.Session) *redsync.Redsync
		outage, unlock bool
		want           error
	}{
		"expiry":  {on: redsync.On, want: mutex.ErrLost},
		"MaxHold": {on: redsync.Renewing, want: mutex.ErrLost},
		"outage":  {on: redsync.Renewing, outage: true, want: mutex.ErrLost},
		"Unlock":  {on: redsync.On, unlock: true, want: context.Canceled},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := memory.New(nil)
				link := backendtest.New(store)
				m := mustLock(t, c.on(newSession(t, link)).NewMutex("k"))
				held, cancel := m.Context(t.Context())
				defer cancel()
				if got, _ := fencing.FromContext(held); got != m.FencingToken() {
					t.Errorf("got the token %v, want %v", got, m.FencingToken())
				}
				_, cancelOther := m.Context(t.Context())
				cancelOther()
				for range 3 {
					time.Sleep(5 * time.Second)
					if ok, err := m.Extend(); !ok || held.Err() != nil {
						t.Fatalf("Extend: %v; the context: %v", err, context.Cause(held))
					}
				}

				if c.outage {
					link.OnRequest(func(context.Context, backendtest.Call) error { return backend.ErrUnavailable })
					defer link.OnRequest(nil)
				}
				if c.unlock {
					mustUnlock(t, m)
				}
				mustLock(t, redsync.On(newSession(t, store)).NewMutex("k", redsync.WithRetryDelay(time.Hour)))
				wantCause(t, held, c.want)
				late, cancel := m.Context(t.Context())
				defer cancel()
				wantCause(t, late, c.want)
			})
		})
	}
}

func TestContextIsAlreadyCancelledWithoutALockOrASession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, m := range map[error]*redsync.Mutex{
			mutex.ErrNotLocked:    redsync.On(newSession(t, memory.New(nil))).NewMutex("k"),
			errors.ErrUnsupported: mustLock(t, redsync.New(fakePool{&fakeServer{}}).NewMutex("k")),
		} {
			ctx, cancel := m.Context(t.Context())
			wantCause(t, ctx, want)
			cancel()
		}
	})
}

func wantCause(t *testing.T, ctx context.Context, want error) {
	t.Helper()
	if got := context.Cause(ctx); !errors.Is(got, want) {
		t.Errorf("got the cause %v, want %v", got, want)
	}
}

func TestSessionCanRelockARevokedKeyAfterARenewalOrUnlock(t *testing.T) {
	for name, notice := range map[string]func(*redsync.Mutex){
		"renewal": func(*redsync.Mutex) { time.Sleep(10 * time.Second) },
		"Unlock":  func(m *redsync.Mutex) { _, _ = m.Unlock() },
	} {
		synctest.Test(t, func(t *testing.T) {
			store := memory.New(nil)
			rs := redsync.On(newSession(t, store))
			m := mustLock(t, rs.NewMutex("k", redsync.WithExpiry(30*time.Second)))
			if err := newSession(t, store).Revoke(t.Context(), "k", m.FencingToken()); err != nil {
				t.Fatal(err)
			}
			notice(m)
			if err := rs.NewMutex("k").TryLock(); err != nil {
				t.Errorf("after the %s: %v", name, err)
			}
		})
	}
}

// Unlock ends the latest hold of its Mutex, so the key must not become free during a loop's pause.
func TestLoopAroundUnlockOnASessionEndsNoOtherHold(t *testing.T) {
	for name, on := range map[string]func(*mutex.Session) *redsync.Redsync{"On": redsync.On, "Renewing": redsync.Renewing} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := memory.New(nil)
				link := backendtest.New(store)
				m := mustLock(t, on(newSession(t, link)).NewMutex("k", redsync.WithExpiry(time.Minute), redsync.WithTries(1000)))
				link.OnRelease(func(context.Context, backend.Lease) error { return backend.ErrUnavailable })
				for range 2 {
					if _, err := m.Unlock(); !errors.Is(err, backend.ErrUnavailable) {
						t.Errorf("Unlock during the outage: got %v, want %v", err, backend.ErrUnavailable)
					}
				}
				link.OnRelease(nil)
				locked := make(chan error, 1)
				go func() { locked <- m.Lock() }()
				time.Sleep(10 * time.Second)
				mustUnlock(t, m)
				if err := <-locked; err != nil {
					t.Fatal(err)
				}
				if err := redsync.On(newSession(t, store)).NewMutex("k").TryLock(); err == nil {
					t.Error("another process got the lock that the second goroutine holds")
				}
			})
		})
	}
}
