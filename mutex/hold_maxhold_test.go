package mutex_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

func TestMaxHoldShortensTheDefaultTTL(t *testing.T) {
	for _, c := range []struct {
		given mutex.Options
		want  time.Duration
	}{
		{mutex.Options{MaxHold: time.Second}, time.Second},
		{mutex.Options{MaxHold: 8*time.Second + 1}, 8 * time.Second},
		{mutex.Options{MaxHold: time.Minute}, 10 * time.Second},
		{mutex.Options{MaxHold: 10 * time.Second, MinHold: time.Minute}, 10 * time.Second},
		{mutex.Options{MaxHold: 8 * time.Second, TTL: time.Second, MinHold: time.Minute}, time.Second},
	} {
		if got, _ := newSession(t, memory.New(nil), &c.given).TTL(); got != c.want {
			t.Errorf("%+v: got the TTL %v, want %v", c.given, got, c.want)
		}
	}
}

func TestMaxHoldThatCouldRepeatAJobAsksForATTL(t *testing.T) {
	for _, o := range []mutex.Options{{MaxHold: 999 * ms}, {MaxHold: 8 * time.Second, MinHold: time.Minute}} {
		_, err := mutex.NewSession(memory.New(nil), &o)
		if e, ok := errors.AsType[*backend.InvalidError](err); !ok || !strings.Contains(e.Reason, "needs a TTL of its own") {
			t.Errorf("%+v: got %v, want an error that asks for a TTL", o, err)
		}
	}
}

func TestHungHolderBlocksOnlyItsOwnSessionAfterAShortMaxHold(t *testing.T) {
	const maxHold, hangsFor = 8 * time.Second, time.Minute
	quiet := &mutex.Options{Report: func(string, error) {}}
	for name, call := range callsWithAFunction {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				store := mutextest.New(t)
				s, began, hung := store.Session(quiet), time.Now(), make(chan error, 1)
				go func() {
					hung <- call(t.Context(), s, mutex.LockOptions{MaxHold: maxHold}, func(context.Context) error {
						time.Sleep(hangsFor)
						return nil
					})
				}()
				synctest.Wait()
				waitOf := func(s *mutex.Session) time.Duration {
					wantNoErr(t, s.All(contestedKeys...).Do(t.Context(), func(context.Context, *mutex.Holds) error { return nil }))
					return time.Since(began)
				}

				if got := waitOf(store.Session(quiet)); got < maxHold || got > 2*maxHold {
					t.Errorf("another session got the lock after %v, want within a term after %v", got, maxHold)
				}
				if got := waitOf(s); got < hangsFor {
					t.Errorf("the holder's session got the lock after %v, want it to wait for %v", got, hangsFor)
				}
				wantErr(t, <-hung, mutex.ErrLost)
			})
		})
	}
}
