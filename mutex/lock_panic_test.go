package mutex_test

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// After a program has recovered from a panic of the backend, as net/http does, the session can lock
// the key again. Likewise, a fake backend that calls t.Fatal ends only its own test.
func TestBackendThatPanicsLeavesTheLocalLockFree(t *testing.T) {
	for name, end := range map[string]func(){
		"panic":  func() { panic("the backend") },
		"Goexit": runtime.Goexit,
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				m := newMutex(t, n, nil)
				apart := func(f func(context.Context) error) {
					done := make(chan struct{})
					go func() {
						defer close(done)
						defer func() { _ = recover() }()
						t.Errorf("it returned %v", f(t.Context()))
					}()
					<-done
				}
				n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { end(); return backend.Lease{}, nil })
				apart(m.Lock)
				n.OnAcquire(nil)
				for range 2 {
					if err := m.TryLock(t.Context()); err != nil {
						t.Fatal(err)
					}
					n.OnRelease(func(ctx context.Context, l backend.Lease) error { n.Inner.Release(ctx, l); end(); return nil })
					apart(m.Unlock)
				}
				if got := m.Session().LocalLocks(); got != 0 {
					t.Errorf("%d local locks are left", got)
				}
			})
		})
	}
}

func TestLossIsSignalledThoughRenewCallsGoexit(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRenew(func(context.Context, backend.Lease) error { runtime.Goexit(); return nil })
		h := mustHold(t, newMutex(t, n, nil))
		time.Sleep(time.Minute)
		if !isClosed(h.Lost()) {
			t.Error("the loss was not told")
		}
	})
}

// The observer must see each operation end even if the backend panics. Otherwise an observer that
// counts held locks would count this lock for ever.
func TestObserverIsToldOfTheEndThoughTheBackendPanics(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		r := newEventRecorder(n)
		m := newMutex(t, r, nil)
		recovered := func(f func(context.Context) error) {
			defer func() { _ = recover() }()
			t.Errorf("it returned %v", f(t.Context()))
		}
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { panic("acquire") })
		recovered(m.Lock)
		wantEvents(t, r, "begin lock 0", "acquire in lock", "end lock: no answer: the outcome is unknown")
		n.OnAcquire(nil)
		h := mustHold(t, m)
		r.take()
		n.OnRelease(func(context.Context, backend.Lease) error { panic("release") })
		recovered(h.Unlock)
		n.OnRelease(nil)
		wantEvents(t, r, "begin unlock 1 of lock", "release in unlock",
			"end unlock: no answer: the outcome is unknown", "ended 1 after 0s, unlocked of lock")
	})
}
