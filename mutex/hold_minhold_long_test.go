package mutex_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// MinHold is longer than the TTL, the backend's MaxTTL and MaxHold. The key must still stay locked
// until MinHold ends.
func TestMinHoldOutlastsTermsAndOutages(t *testing.T) {
	for name, outage := range map[string]time.Duration{"healthy": 0, "an outage of 15 s": 15 * time.Second} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newLimitedTTLDouble()
				m := newMutex(t, n, &mutex.Options{MinHold: 5 * time.Minute, MaxHold: time.Minute})
				begin := time.Now()
				h := mustHold(t, m)
				time.Sleep(time.Second)
				if err := h.Unlock(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				if outage > 0 {
					n.OnRenew(func(context.Context, backend.Lease) error { return errLinkDown })
					time.Sleep(outage)
					n.OnRenew(nil)
				}
				for time.Since(begin) < 5*time.Minute-time.Second {
					wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
					time.Sleep(time.Second)
				}
				time.Sleep(time.Until(begin.Add(5 * time.Minute)))
				synctest.Wait()
				wantKeyFree(t, n.Inner)
				if got := len(n.Calls("renew")); got > 60 {
					t.Errorf("%d renewals in 5 minutes", got)
				}
				if err := h.Err(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A program that ends leaves the key locked for as long as the backend allows.
func TestMinHoldLastsForMaxTTLAfterTheProgramExits(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *mutex.Hold, *mutex.Session){
		"after Unlock": func(t *testing.T, h *mutex.Hold, _ *mutex.Session) {
			if err := h.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		},
		"after Close": func(t *testing.T, _ *mutex.Hold, s *mutex.Session) {
			if err := s.Close(t.Context()); err != nil {
				t.Error(err)
			}
		},
		"after both": func(t *testing.T, h *mutex.Hold, s *mutex.Session) {
			if err := h.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
			time.Sleep(5 * time.Second)
			if err := s.Close(t.Context()); err != nil {
				t.Error(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newLimitedTTLDouble()
				m := newMutex(t, n, &mutex.Options{MinHold: time.Minute})
				h := mustHold(t, m)
				time.Sleep(time.Second)
				end(t, h, m.Session())
				ended := time.Now()
				// Pretend that the process has exited.
				n.OnRequest(func(ctx context.Context, _ backendtest.Call) error { return errLinkDown })
				time.Sleep(30*time.Second - ms)
				wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
				time.Sleep(ms)
				wantElapsed(t, ended, 30*time.Second)
				wantKeyFree(t, n.Inner)
				time.Sleep(time.Minute)
			})
		})
	}
}

// Somebody has deleted the key and locked it. Unlock returns the loss, although MinHold is not
// over.
func TestUnlockSaysThatMinHoldWasNotKept(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newLimitedTTLDouble()
		h := mustHold(t, newMutex(t, n, &mutex.Options{MinHold: time.Minute}))
		stealKey(t, n.Inner, n.Calls("acquire")[0].Lease.Owner)
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
	})
}
