package mutex_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

func TestHoldLastsAndIsReportedOnceAfterAnHour(t *testing.T) {
	ctx := context.Background()
	for name, c := range map[string]struct {
		lock     func(*mutex.Session) error
		reported bool
	}{
		"Lock":   {func(s *mutex.Session) error { return s.Mutex("k").Lock(ctx) }, true},
		"RLock":  {func(s *mutex.Session) error { return s.RWMutex("k").RLock(ctx) }, true},
		"All":    {func(s *mutex.Session) error { return keptHolds(t)(s.All("j", "k").Hold(ctx)) }, true},
		"leader": {lock: func(s *mutex.Session) error { return s.Mutex("k").ForLeader().Lock(ctx) }},
		"MaxHold": {lock: func(s *mutex.Session) error {
			return s.Mutex("k").With(mutex.LockOptions{MaxHold: 4 * time.Hour}).Lock(ctx)
		}},
		"Unlimited": {lock: func(s *mutex.Session) error {
			return s.Mutex("k").With(mutex.LockOptions{MaxHold: mutex.Unlimited}).Lock(ctx)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "Lock" {
				effort.Full(t, "hours of renewals for the other kinds of hold")
			}
			runInBubble(t, func(t *testing.T) {
				var told reportLog
				store := mutextest.New(t)
				wantNoErr(t, c.lock(store.Session(&mutex.Options{Report: told.report})))
				time.Sleep(time.Hour - ms)
				told.want(t)
				time.Sleep(4 * time.Second)
				if c.reported {
					told.want(t, "Revoke or restart")
				}
				time.Sleep(2 * time.Hour)
				told.want(t)
				wantErr(t, store.Session(nil).Mutex("k").TryLock(ctx), mutex.ErrHeld)
			})
		})
	}
}

// keptHolds returns a function that keeps a Holds reachable until the test ends.
func keptHolds(t *testing.T) func(*mutex.Holds, error) error {
	return func(hs *mutex.Holds, err error) error {
		keepReachable(t, hs)
		return err
	}
}

func TestLossIsReportedOnceUnlessItIsWatched(t *testing.T) {
	type hold interface {
		Lost() <-chan struct{}
		Context(context.Context) (context.Context, context.CancelFunc)
		Unlock(context.Context) error
	}
	for name, lock := range map[string]func(context.Context, *mutex.Session) (hold, error){
		"Hold":  func(ctx context.Context, s *mutex.Session) (hold, error) { return s.Mutex("k").Hold(ctx) },
		"RHold": func(ctx context.Context, s *mutex.Session) (hold, error) { return s.RWMutex("k").RHold(ctx) },
		"All":   func(ctx context.Context, s *mutex.Session) (hold, error) { return s.All("i", "j", "k").Hold(ctx) },
	} {
		for _, how := range []string{"unwatched", "found by Unlock", "Lost", "Context"} {
			t.Run(name+"/"+how, func(t *testing.T) {
				runInBubble(t, func(t *testing.T) {
					var told reportLog
					store := mutextest.New(t)
					h, err := lock(t.Context(), store.Session(&mutex.Options{Report: told.report}))
					if err != nil {
						t.Fatal(err)
					}
					var want []string
					switch how {
					case "Lost":
						h.Lost()
					case "Context":
						_, cancel := h.Context(t.Context())
						defer cancel()
					default:
						want = []string{"lost"}
					}
					if how == "found by Unlock" {
						store.Lose("k")
					} else {
						store.Down()
						time.Sleep(10 * time.Second)
						told.want(t, want...)
						want = nil
					}
					wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
					told.want(t, want...)
				})
			})
		}
	}
}

func TestLeadersLossIsOverOnlyWhenItLeadsAgain(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		store := mutextest.New(t)
		m := store.Session(&mutex.Options{Report: told.report}).Mutex("k")
		other := store.Session(nil).Mutex("k")
		go m.Lead(t.Context(), leadUntilDone)
		time.Sleep(time.Second)
		store.Lose("k")
		wantNoErr(t, other.Lock(t.Context()))
		time.Sleep(time.Minute)
		told.want(t, "lost")
		wantNoErr(t, other.Unlock(t.Context()))
		time.Sleep(time.Second)
		told.want(t, "recovered")
	})
}
