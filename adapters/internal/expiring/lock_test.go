package expiring

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

func TestContextSeesTheExpiryBeforeTheTimerFires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := Source{Session: mutextest.New(t).Session(nil)}
		l, err := source.Lock(t.Context(), []string{"k"}, time.Second, nil)
		if err != nil {
			t.Fatal(err)
		}
		l.timer.Reset(time.Minute) // late, as after a pause
		time.Sleep(time.Second)
		ctx, cancel := l.Context(t.Context())
		defer cancel()
		if got := context.Cause(ctx); !errors.Is(got, mutex.ErrLost) {
			t.Errorf("got the cause %v, want %v", got, mutex.ErrLost)
		}
	})
}

func TestUnlockAfterCloseWaitsOneTTLForASilentStore(t *testing.T) {
	const ttl = 10 * time.Second
	silence := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op != backend.OpRelease {
			return c.Next(ctx)
		}
		<-ctx.Done()
		return backend.Reply{}, ctx.Err()
	}})
	for _, n := range []int{1, 1000} {
		synctest.Test(t, func(t *testing.T) {
			s, err := mutex.NewSession(silence(memory.New(nil)), &mutex.Options{TTL: ttl})
			if err != nil {
				t.Fatal(err)
			}
			var keys []string
			for i := range n {
				keys = append(keys, fmt.Sprint(i))
			}
			source := Source{Session: s}
			l, err := source.Lock(t.Context(), keys, 10*time.Minute, nil)
			if err := errors.Join(err, s.Close(t.Context())); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			err = l.Unlock(t.Context())
			if took := time.Since(began); took != ttl || err == nil {
				t.Errorf("%d keys: Unlock returned %.200v after %v, want an error after %v", n, err, took, ttl)
			}
		})
	}
}

func TestUnlockAfterCloseReleasesTheKeys(t *testing.T) {
	for name, c := range map[string]struct {
		expiry, minHold time.Duration
		firstFails      bool
		want            error
	}{
		"within a term":   {expiry: 10 * time.Minute},
		"parked":          {expiry: 30 * 24 * time.Hour},
		"repeated":        {expiry: 10 * time.Minute, firstFails: true},
		"after MinHold":   {expiry: 10 * time.Minute, minHold: time.Second},
		"but for MinHold": {expiry: 10 * time.Minute, minHold: time.Minute, want: mutex.ErrHeld},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := mutextest.New(t)
			source := Source{Session: store.Session(&mutex.Options{MinHold: c.minHold})}
			l, err := source.Lock(t.Context(), []string{"a", "b"}, c.expiry, nil)
			if err := errors.Join(err, source.Session.Close(t.Context())); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			if c.firstFails {
				up := store.Down()
				if err := l.Unlock(t.Context()); err == nil || errors.Is(err, mutex.ErrLost) {
					t.Errorf("%s: in an outage, Unlock returned %v, want the store's error", name, err)
				}
				up()
			}
			next := store.Session(nil).All("a", "b")
			if _, err := next.TryHold(t.Context()); !errors.Is(err, mutex.ErrHeld) {
				t.Errorf("%s: before Unlock, the next process got %v, want %v", name, err, mutex.ErrHeld)
			}
			if err := l.Unlock(t.Context()); !errors.Is(err, mutex.ErrLost) {
				t.Errorf("%s: Unlock returned %v, want %v", name, err, mutex.ErrLost)
			}
			if _, err := next.TryHold(t.Context()); !errors.Is(err, c.want) {
				t.Errorf("%s: the next process got %v, want %v", name, err, c.want)
			}
		})
	}
}
