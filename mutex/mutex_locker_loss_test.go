package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

// A panic about a loss can't be recovered, so each case runs in a process of its own. Where a test
// in this process wants no panic, a panic ends the whole run.
func TestLossUnderALockerEndsTheProgramBeforeTheKeyIsFree(t *testing.T) {
	outage := func(store *mutextest.Store, _ *mutex.Session) { store.Down() }
	for name, c := range map[string]struct {
		reader, wrapped bool
		o               mutex.Options
		event           func(*mutextest.Store, *mutex.Session)
		cause           string
	}{
		"outage":        {event: outage, cause: "the test has stopped the store"},
		"reader":        {event: outage, reader: true, cause: "expired"},
		"wrapped":       {event: outage, wrapped: true, cause: "expired"},
		"MaxHold":       {event: outage, o: mutex.Options{MaxHold: time.Hour}, cause: "expired"},
		"Report blocks": {event: outage, o: mutex.Options{Report: func(string, error) { select {} }}, cause: "expired"},
		"revoked":       {event: func(store *mutextest.Store, _ *mutex.Session) { store.Lose("k") }, cause: "lease lost"},
		"Close":         {event: func(_ *mutextest.Store, s *mutex.Session) { _ = s.Close(context.Background()) }, cause: "closed"},
		"watched before": {cause: "expired", event: func(store *mutextest.Store, s *mutex.Session) {
			_, cancel := s.Mutex("k").Current().Context(context.Background())
			cancel()
			store.Down()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			wantPanicInChild(t, c.cause, func(t *testing.T) {
				store := mutextest.New(t)
				s := store.Session(&c.o)
				mu := lockerOf(t, s, c.reader)
				if c.wrapped {
					mu = mutex.Locker(t.Context(), struct{ mutex.Mutex }{s.Mutex("k")})
				}
				mu.Lock()
				time.AfterFunc(9950*ms, func() {
					fmt.Println("the section outlives its lease")
					os.Exit(1)
				})
				c.event(store, s)
				time.Sleep(time.Minute)
			})
		})
	}
}

// A suspension moves the session's clock and fires no timer, so only Unlock can notice the loss.
func TestUnlockOfALockerPanicsAfterAPause(t *testing.T) {
	for _, kind := range []string{"writer", "reader", "wrapped"} {
		for _, closed := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s,closed=%v", kind, closed), func(t *testing.T) {
				wantPanicInChild(t, "expired", func(t *testing.T) {
					s := mutextest.New(t).Session(&mutex.Options{Report: func(string, error) {}})
					mu := lockerOf(t, s, kind == "reader")
					if kind == "wrapped" {
						mu = mutex.Locker(t.Context(), struct{ mutex.Mutex }{s.Mutex("k")})
					}
					mu.Lock()
					if closed {
						wantNoErr(t, s.Close(t.Context()))
					}
					suspend(s, 12*time.Second)
					runtime.GOMAXPROCS(1) // so that the session's own panic can't stand in for Unlock's
					mu.Unlock()
					os.Exit(0)
				})
			})
		}
	}
}

func TestLossInAPauseIsKnownBeforeAnyTimerFires(t *testing.T) {
	for name, run := range map[string]func(ctx context.Context, s *mutex.Session, pause func(context.Context) error) error{
		"Do": func(ctx context.Context, s *mutex.Session, f func(context.Context) error) error {
			return s.Mutex("k").Do(ctx, f)
		},
		"RDo": func(ctx context.Context, s *mutex.Session, f func(context.Context) error) error {
			return s.RWMutex("k").RDo(ctx, f)
		},
		"All": func(ctx context.Context, s *mutex.Session, f func(context.Context) error) error {
			return s.All("j", "k").Do(ctx, func(ctx context.Context, _ *mutex.Holds) error { return f(ctx) })
		},
		"Unlock": func(ctx context.Context, s *mutex.Session, f func(context.Context) error) error {
			m := s.Mutex("k")
			return errors.Join(m.Lock(ctx), f(ctx), m.Unlock(ctx))
		},
		"RUnlock": func(ctx context.Context, s *mutex.Session, f func(context.Context) error) error {
			m := s.RWMutex("k")
			return errors.Join(m.RLock(ctx), m.RLock(ctx), f(ctx), m.RUnlock(ctx))
		},
		"Close": func(ctx context.Context, s *mutex.Session, f func(context.Context) error) error {
			m := s.Mutex("k")
			return errors.Join(m.Lock(ctx), f(ctx), s.Close(ctx), m.Unlock(ctx))
		},
	} {
		runInBubble(t, func(t *testing.T) {
			s := mutextest.New(t).Session(&mutex.Options{Report: func(string, error) {}})
			err := run(t.Context(), s, func(context.Context) error {
				suspend(s, 12*time.Second)
				return nil
			})
			if lost, ok := errors.AsType[*mutex.LostError](err); !ok || lost.Reason != mutex.Expired {
				t.Errorf("%s: got %v, want an expired lock", name, err)
			}
		})
	}
}

// suspend makes s believe that the machine has just been suspended for d.
func suspend(s *mutex.Session, d time.Duration) {
	total := mutex.Suspended() + d
	s.Mutex("k").SetSlept(func() time.Duration { return total })
}

// wantPanicInChild runs f in a bubble of another process, and wants that process to end with the
// panic about a loss of "k" that has the given cause.
func wantPanicInChild(t *testing.T, cause string, f func(*testing.T)) {
	t.Helper()
	if os.Getenv("DISTMUTEX_TEST_CHILD") != "" {
		runInBubble(t, f)
		return
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "DISTMUTEX_TEST_CHILD=1")
	out, _ := child.CombinedOutput()
	_, message, _ := strings.Cut(string(out), "panic: ")
	message, _, _ = strings.Cut(message, "\n")
	for _, want := range []string{`lost "k"`, cause, "Options.NoPanicOnLoss"} {
		if !strings.Contains(message, want) {
			t.Fatalf("want a panic with %q, got:\n%s", want, out)
		}
	}
}

// lockerOf returns the reader's or the writer's Locker of "k".
func lockerOf(t *testing.T, s *mutex.Session, reader bool) sync.Locker {
	rw := mutex.RWLocker(t.Context(), s.RWMutex("k"))
	if reader {
		return rw.RLocker()
	}
	return rw
}

func TestLossUnderALockerIsOnlyReportedIfTheProgramHasProvidedForIt(t *testing.T) {
	for name, c := range map[string]struct {
		o     mutex.Options
		watch func(*testing.T, *mutex.Hold)
	}{
		"NoPanicOnLoss": {o: mutex.Options{NoPanicOnLoss: true}, watch: func(*testing.T, *mutex.Hold) {}},
		"Lost":          {watch: func(_ *testing.T, h *mutex.Hold) { h.Lost() }},
		"Context": {watch: func(t *testing.T, h *mutex.Hold) {
			_, cancel := h.Context(t.Context())
			t.Cleanup(cancel)
		}},
	} {
		for _, cause := range []string{"expired", "closed"} {
			t.Run(name+"/"+cause, func(t *testing.T) {
				runInBubble(t, func(t *testing.T) {
					var told reportLog
					store, o := mutextest.New(t), c.o
					o.Report = told.report
					s := store.Session(&o)
					mu := lockerOf(t, s, false)
					mu.Lock()
					c.watch(t, s.Mutex("k").Current())
					if cause == "closed" {
						wantNoErr(t, s.Close(t.Context()))
					} else {
						store.Down()
					}
					time.Sleep(30 * time.Second)
					mu.Unlock()
					told.want(t, cause)
				})
			})
		}
	}
}

// The grant arrives with little validity left, and the store fails just after Lock has returned.
func TestShortSectionNeverPanicsInAnOutage(t *testing.T) {
	for _, reader := range []bool{false, true} {
		for delay := 7 * time.Second; delay < 10*time.Second; delay += 10 * ms {
			runInBubble(t, func(t *testing.T) {
				store := mutextest.New(t)
				var first sync.Once
				slow := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
					defer first.Do(func() { time.Sleep(delay) })
					return c.Next(ctx)
				}})
				s := newSession(t, slow(store.Backend()), &mutex.Options{RenewEvery: 9800 * ms, Report: func(string, error) {}})
				defer s.Close(t.Context())
				mu := lockerOf(t, s, reader)
				mu.Lock()
				defer store.Down()()
				time.Sleep(2500 * ms)
				mu.Unlock()
			})
		}
	}
}

// The reader joins a lease whose renewal is due, and that renewal finds the key gone.
func TestShortReaderDoesNotPanicIfTheStoreHasLostItsKey(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		store := mutextest.New(t)
		mu := lockerOf(t, store.Session(&mutex.Options{Report: told.report}), true)
		mu.Lock()
		time.Sleep(2 * time.Second)
		mu.Lock()
		store.Lose("k")
		mu.Unlock() // the first reader leaves
		time.Sleep(2500 * ms)
		mu.Unlock()
		time.Sleep(time.Minute)
		told.want(t, "lost")
	})
}

func TestLockerThatATestLeavesLockedCausesNoPanicLater(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // runs after the store's clean-up
		lockerOf(t, mutextest.New(t).Session(nil), false).Lock()
	})
}

func TestLockersOfASessionReportEachFaultOfTryLockOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		n := newDouble()
		wantNoErr(t, newMutex(t, n.Inner, nil).Lock(t.Context()))
		s := newSession(t, n, &mutex.Options{Report: told.report})
		tryOften := func() {
			for range 10 {
				if mutex.Locker(t.Context(), s.Mutex("k")).TryLock() {
					t.Error("locked a held key")
				}
			}
		}
		for range 2 {
			n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLinkDown })
			tryOften()
			told.want(t, "link down")
			n.OnAcquire(nil)
			tryOften()
			told.want(t, "recovered")
		}
	})
}

func TestCloseLeavesTheLeaseOfARunningSectionToExpire(t *testing.T) {
	for _, reader := range []bool{false, true} {
		for _, minHold := range []time.Duration{0, 2 * time.Second} {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				s := newSession(t, b, &mutex.Options{MinHold: minHold, Report: func(string, error) {}})
				mu := lockerOf(t, s, reader)
				mu.Lock()
				wantNoErr(t, s.Close(t.Context()))
				time.Sleep(8 * time.Second)
				wantErr(t, newMutex(t, b, nil).TryLock(t.Context()), mutex.ErrHeld)
				mu.Unlock()
				time.Sleep(2 * time.Second)
				wantKeyFree(t, b)
			})
		}
	}
}
