package mutex_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// reportingSession returns a session for keys that begin with k, and a function expect. Each call
// of expect checks the errors that Report has received since the previous call of expect.
func reportingSession(t *testing.T, b backend.Backend, o mutex.Options) (s *mutex.Session, expect func(want ...error)) {
	reports := make(chan error, 100)
	o.Report = func(key string, err error) {
		if !strings.HasPrefix(key, "k") {
			t.Errorf("%v is reported with the key %q", err, key)
		}
		reports <- err
	}
	s, err := mutex.NewSession(b, &o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(context.Background()) })
	return s, func(want ...error) {
		t.Helper()
		synctest.Wait()
		var got []error
		for len(reports) > 0 {
			got = append(got, <-reports)
		}
		if !slices.EqualFunc(got, want, errors.Is) {
			t.Errorf("Report got %q, want %q", got, want)
		}
	}
}

// keepReachable keeps a handle reachable until the test ends, so that what Report is told does not
// depend on the garbage collector.
func keepReachable[H anyHandle](t *testing.T, h H) H {
	t.Cleanup(func() { runtime.KeepAlive(h) })
	return h
}

// anyHandle is a Hold or a Holds.
type anyHandle interface {
	Context(context.Context) (context.Context, context.CancelFunc)
	Unlock(context.Context) error
}

// withEachHandle runs test once for each method that returns a Hold or Holds. Each method locks the
// key k#0.
func withEachHandle(t *testing.T, test func(t *testing.T, take func(*mutex.Session) anyHandle)) {
	ctx := context.Background()
	for name, take := range map[string]func(*mutex.Session) (anyHandle, error){
		"Hold":      func(s *mutex.Session) (anyHandle, error) { return s.Mutex("k#0").Hold(ctx) },
		"TryHold":   func(s *mutex.Session) (anyHandle, error) { return s.Mutex("k#0").TryHold(ctx) },
		"RHold":     func(s *mutex.Session) (anyHandle, error) { return s.RWMutex("k#0").RHold(ctx) },
		"All":       func(s *mutex.Session) (anyHandle, error) { return s.All("k#0", "k#1", "k#2").Hold(ctx) },
		"Semaphore": func(s *mutex.Session) (anyHandle, error) { return s.Semaphore("k", 2).Acquire(ctx, 2) },
		"Import": func(s *mutex.Session) (anyHandle, error) {
			var text mutex.Credential
			err := s.Mutex("k#0").Do(ctx, func(ctx context.Context) (err error) {
				text, _, err = mutex.FromContext(ctx).Export(ctx, time.Minute)
				return err
			})
			if err != nil {
				return nil, err
			}
			return s.Import(ctx, text)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, func(s *mutex.Session) anyHandle {
					h, err := take(s)
					if err != nil {
						t.Fatal(err)
					}
					return h
				})
			})
		})
	}
}

// runGCBetweenRenewals runs the garbage collector, with renewals before and after it.
func runGCBetweenRenewals() {
	time.Sleep(10 * time.Second)
	synctest.Wait()
	runtime.GC()
	time.Sleep(10 * time.Second)
}

func TestHoldThatReachesMaxHoldIsReportedOnce(t *testing.T) {
	withEachHandle(t, func(t *testing.T, take func(*mutex.Session) anyHandle) {
		s, expect := reportingSession(t, memory.New(nil), mutex.Options{MaxHold: time.Minute})
		h := take(s)
		time.Sleep(59 * time.Second)
		expect()
		time.Sleep(time.Second)
		expect(mutex.ErrLost)
		_ = h.Unlock(t.Context())
		time.Sleep(time.Hour)
		expect()
	})
}

func TestDroppedHoldIsReportedOnceAndStaysLocked(t *testing.T) {
	withEachHandle(t, func(t *testing.T, take func(*mutex.Session) anyHandle) {
		store := memory.New(nil)
		s, expect := reportingSession(t, store, mutex.Options{MaxHold: mutex.Unlimited})
		take(s)
		runGCBetweenRenewals()
		expect(mutex.ErrNotUnlocked)
		time.Sleep(2 * time.Minute)
		expect()
		other, _ := reportingSession(t, store, mutex.Options{})
		if err := other.Mutex("k#0").TryLock(t.Context()); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("another process got %v, want ErrHeld", err)
		}
	})
}

func TestHoldThatCanBeUnlockedIsNotReported(t *testing.T) {
	withEachHandle(t, func(t *testing.T, take func(*mutex.Session) anyHandle) {
		s, expect := reportingSession(t, memory.New(nil), mutex.Options{})
		if err := errors.Join(s.Mutex("k/lock").Lock(t.Context()), s.RWMutex("k/read").RLock(t.Context())); err != nil {
			t.Fatal(err)
		}
		h := take(s)
		runGCBetweenRenewals()
		if err := h.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		_, cancel := take(s).Context(t.Context()) // the context keeps the handle reachable
		defer cancel()
		runGCBetweenRenewals()
		expect()
	})
}

func TestHoldThatHasEndedWithoutUnlockIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		export, unlock, close bool
		want                  []error
	}{
		"lost":                  {want: []error{mutex.ErrLost, mutex.ErrNotUnlocked}},
		"exported":              {export: true, want: []error{mutex.ErrNotUnlocked}},
		"lost and unlocked":     {unlock: true, want: []error{mutex.ErrLost}},
		"exported and unlocked": {export: true, unlock: true},
		"lost and closed":       {close: true, want: []error{mutex.ErrLost}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, expect := reportingSession(t, memory.New(nil), mutex.Options{})
				ctx, m := t.Context(), s.Mutex("k")
				err := m.Lock(ctx)
				if err != nil {
					t.Fatal(err)
				}
				if c.export {
					_, _, err = m.Current().Export(ctx, time.Minute)
				} else {
					err = s.Revoke(ctx, "k", m.Current().Token())
				}
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(50 * time.Second)
				if c.unlock {
					_ = m.Unlock(ctx)
				}
				if c.close {
					_ = s.Close(ctx)
				}
				time.Sleep(2 * time.Hour)
				expect(c.want...)
				if err := m.TryLock(ctx); (err == nil) != c.unlock {
					t.Errorf("the next TryLock got %v, want success only after Unlock", err)
				}
			})
		})
	}
}
