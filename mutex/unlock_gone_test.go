package mutex_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

func TestKeyThatIsGoneAtUnlockIsALoss(t *testing.T) {
	for name, do := range map[string]func(context.Context, *mutex.Session) error{
		"writer":    func(ctx context.Context, s *mutex.Session) error { return s.Mutex("k").Do(ctx, doNothing) },
		"reader":    func(ctx context.Context, s *mutex.Session) error { return s.RWMutex("k").RDo(ctx, doNothing) },
		"semaphore": func(ctx context.Context, s *mutex.Session) error { return s.Semaphore("k", 2).Do(ctx, 2, doNothing) },
	} {
		synctest.Test(t, func(t *testing.T) {
			wiped := backendtest.New(memory.New(nil))
			wiped.OnRelease(memory.New(nil).Release)
			s, _ := reportingSession(t, wiped, mutex.Options{})
			err := do(t.Context(), s)
			if lost, ok := errors.AsType[*mutex.LostError](err); !ok || lost.Reason != mutex.Taken {
				t.Errorf("%s: got %v, want a loss", name, err)
			}
		})
	}
}

// The process pauses inside Unlock, so the lease expires before its release reaches the store.
func TestLeaseThatExpiresDuringUnlockIsNoLoss(t *testing.T) {
	for _, takenOver := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			link := backendtest.New(memory.New(nil))
			link.OnRelease(func(ctx context.Context, held backend.Lease) error {
				link.OnRelease(nil) // the session repeats the release, and that must not outlast the bubble
				ctx = context.WithoutCancel(ctx)
				time.Sleep(2 * held.TTL)
				if takenOver {
					if _, err := link.Inner.Acquire(ctx, backend.Lease{Key: held.Key, Owner: "next", TTL: held.TTL}); err != nil {
						t.Error(err)
					}
				}
				return link.Inner.Release(ctx, held)
			})
			s, _ := reportingSession(t, link, mutex.Options{})
			err := mustHold(t, s.Mutex("k")).Unlock(t.Context())
			if err == nil || errors.Is(err, mutex.ErrLost) {
				t.Errorf("taken over %v: got %v, want an unknown outcome", takenOver, err)
			}
		})
	}
}

// The answer comes after Unlock's time-out, but while the lease would still be valid.
func TestLossThatIsAnsweredWithinTheValidityIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := backendtest.New(memory.New(nil))
		slow.OnRelease(func(ctx context.Context, _ backend.Lease) error {
			<-ctx.Done()
			return backend.ErrLost
		})
		s, _ := reportingSession(t, slow, mutex.Options{})
		h := mustHold(t, s.Mutex("k"))
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		wantErr(t, h.Unlock(ended), mutex.ErrLost)
	})
}

func TestLateAnswerToAReleaseHidesNoLossAndFailsNoClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wiped := backendtest.New(memory.New(nil))
		wiped.OnRelease(func(ctx context.Context, held backend.Lease) error {
			err := memory.New(nil).Release(ctx, held)
			time.Sleep(held.TTL - time.Millisecond) // beyond the validity
			return err
		})
		s, _ := reportingSession(t, wiped, mutex.Options{})
		h := mustHold(t, s.Mutex("k"))
		if err := h.Unlock(t.Context()); err == nil {
			t.Error("the first Unlock has succeeded")
		}
		wiped.OnRelease(memory.New(nil).Release)
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)

		wiped.OnRelease(func(_ context.Context, held backend.Lease) error {
			time.Sleep(2 * held.TTL)
			return backend.ErrLost
		})
		mustHold(t, s.Mutex("l"))
		if err := s.Close(t.Context()); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
}

func TestKeyThatIsGoneAfterAsyncUnlockIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wiped := backendtest.New(memory.New(nil))
		wiped.OnRelease(memory.New(nil).Release)
		s, expect := reportingSession(t, wiped, mutex.Options{AsyncUnlock: true})
		if err := s.Mutex("k").Do(t.Context(), doNothing); err != nil {
			t.Fatal(err)
		}
		expect(mutex.ErrLost)
	})
}

func TestRetriedReleaseThatFindsTheKeyGoneSucceeds(t *testing.T) {
	for repeater, layer := range map[string]backend.Middleware{
		"the session":   func(b backend.Backend) backend.Backend { return b },
		"package retry": retry.Middleware(retry.FullJitter(time.Millisecond, time.Millisecond)),
		"a layer that does not say so": func(b backend.Backend) backend.Backend {
			silent := backendtest.New(b)
			silent.OnRelease(func(ctx context.Context, held backend.Lease) error {
				_ = b.Release(ctx, held)
				return b.Release(ctx, held)
			})
			return silent
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			link := backendtest.New(memory.New(nil))
			link.OnRelease(func(ctx context.Context, held backend.Lease) error {
				link.OnRelease(nil)
				_ = link.Inner.Release(ctx, held)
				return backend.Unavailable(errors.New("the reply is lost"))
			})
			s, _ := reportingSession(t, layer(link), mutex.Options{})
			err := s.Mutex("k").Do(t.Context(), doNothing)
			if releases := len(link.Calls(backendtest.Release)); err != nil || releases != 2 {
				t.Errorf("repeated by %s: got %v after %d releases, want nil after 2", repeater, err, releases)
			}
		})
	}
}
