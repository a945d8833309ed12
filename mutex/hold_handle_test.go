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
)

// Leased.Unlock undoes only Lock. It never ends a hold for which somebody has a handle.
func TestUnlockDoesNotEndAHandle(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, memory.New(nil), nil)
		h := mustHold(t, m)
		if m.Current() != nil {
			t.Error("Current is a handle of somebody else")
		}
		wantErr(t, m.Unlock(t.Context()), mutex.ErrNotLocked)
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// The hold is unlocked through its handle. Leased.Unlock is then called while the next goroutine is
// still asking the backend, and must return ErrNotLocked.
func TestUnlockAfterTheHandleHasUnlockedIsErrNotLocked(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		if err := m.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		n.OnAcquire(silentAcquire)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var wg sync.WaitGroup
		wg.Go(func() { wantErr(t, m.Lock(ctx), context.DeadlineExceeded) })
		synctest.Wait()
		if err := m.Current().Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if m.Current() != nil {
			t.Error("still locked")
		}
		wantErr(t, m.Unlock(t.Context()), mutex.ErrNotLocked)
		wg.Wait()
	})
}

// As soon as either of two concurrent Unlocks has returned, other goroutines can have the lock.
func TestEachUnlockThatReturnsHasFreedTheLocalLock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			n.Inner.Release(ctx, l)
			return neverAnswer(ctx, l) // the reply is lost
		})
		m := newMutex(t, n, nil)
		h := mustHold(t, m)
		go h.Unlock(t.Context())
		synctest.Wait()
		wantErr(t, h.Unlock(cancelledContext(t)), context.Canceled)
		if err := m.TryLock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// Two goroutines unlock the same hold at once. That must not affect other keys: as soon as the
// first Unlock has returned, TryLock of another key must succeed.
func TestConcurrentUnlocksLeaveOtherKeysAlone(t *testing.T) {
	for range 20 {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnRenew(func(ctx context.Context, l backend.Lease) error {
				defer time.Sleep(ms) // both Unlocks wait for this renewal
				return neverAnswer(ctx, l)
			})
			s := newMutex(t, n, nil).Session()
			h := mustHold(t, s.Mutex("k"))
			time.Sleep(4 * time.Second)
			returned := make(chan error, 2)
			for range 2 {
				go func() { returned <- h.Unlock(t.Context()) }()
			}
			<-returned
			if err := s.Mutex("other").TryLock(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// Leased.Unlock can't tell which goroutine calls it, so a repeated Unlock ends the next goroutine's
// hold. Callers that must avoid this use a Hold.
func TestRepeatedLeasedUnlockEndsALaterHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			n.Inner.Release(ctx, l)
			return errLinkDown
		})
		m := newMutex(t, n, nil)
		m.Lock(t.Context())
		wantErr(t, m.Unlock(t.Context()), errLinkDown)
		n.OnRelease(nil)
		m.Lock(t.Context()) // stands for the Lock of another goroutine
		if err := m.Unlock(t.Context()); err != nil || m.Current() != nil {
			t.Errorf("Unlock = %v; want that it ended the later lock", err)
		}
	})
}
