package redsync_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// limitedStore is a store with a MaxTTL of a minute.
type limitedStore struct{ *memory.Backend }

func (limitedStore) MaxTTL() time.Duration { return time.Minute }

// failing returns a view of b on which calls fail with the error that fault returns, if any.
func failing(b backend.Backend, fault func(backend.Op) error) backend.Backend {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if err := fault(c.Op); err != nil {
			return backend.Reply{}, err
		}
		return c.Next(ctx)
	}})(b)
}

func wantHeld(t *testing.T, b backend.Backend, want bool, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if seen, err := backend.Resolve(b).Inspect(t.Context(), key); err != nil || seen.Held != want {
			t.Errorf("%s is held: %v (%v), want %v", key, seen.Held, err, want)
		}
	}
}

func TestKeyStaysLockedUntilItsExpiryAndLittleLonger(t *testing.T) {
	locks := map[string]func(*testing.T, *mutex.Session, time.Duration) (keys []string){
		"Lock": func(t *testing.T, s *mutex.Session, expiry time.Duration) []string {
			mustLock(t, redsync.On(s).NewMutex("k", redsync.WithExpiry(expiry)))
			return []string{"k"}
		},
		"Refresh": func(t *testing.T, s *mutex.Session, expiry time.Duration) []string {
			keys := []string{"a", "b", "c"}
			l, err := redislock.On(s).ObtainMulti(t.Context(), keys, time.Second, nil)
			if err == nil {
				err = l.Refresh(t.Context(), expiry, nil)
			}
			if err != nil {
				t.Fatal(err)
			}
			return keys
		},
	}
	for name, lock := range locks {
		for _, event := range []string{"Close", "crash", "outage"} {
			for _, expiry := range []time.Duration{8 * time.Second, time.Minute, time.Hour} {
				for _, at := range []time.Duration{0, expiry * 3 / 4} {
					t.Run(name+"/"+event+"/"+expiry.String()+"/"+at.String(), func(t *testing.T) {
						synctest.Test(t, func(t *testing.T) {
							store, begin := limitedStore{memory.New(nil)}, time.Now()
							s := newSession(t, failing(store, func(backend.Op) error {
								since := time.Since(begin)
								if since > at && (event == "crash" || event == "outage" && since < expiry*9/10) {
									return backend.ErrUnavailable
								}
								return nil
							}))
							keys := lock(t, s, expiry)
							time.Sleep(at)
							if event == "Close" && (s.Close(t.Context()) != nil || time.Since(begin) != at) {
								t.Error("Close has failed or waited")
							}
							time.Sleep(expiry - at - time.Millisecond)
							wantHeld(t, store, true, keys...)
							time.Sleep(time.Minute/6 + 2*time.Millisecond) // the session's TTL
							wantHeld(t, store, false, keys...)
						})
					})
				}
			}
		}
	}
}

func TestExpiryThatTheStoreCantKeepIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := limitedStore{memory.New(nil)}
		s := newSession(t, failing(store, func(op backend.Op) error {
			if op == backend.OpPark {
				return errors.ErrUnsupported
			}
			return nil
		}))
		if err := redsync.On(s).NewMutex("k", redsync.WithExpiry(time.Hour)).Lock(); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("an hour: got %v, want %v", err, errors.ErrUnsupported)
		}
		wantHeld(t, store, false, "k")
		err := redsync.On(s).NewMutex("k", redsync.WithExpiry(backend.MaxPark+time.Hour)).Lock()
		if _, ok := errors.AsType[*backend.InvalidError](err); !ok {
			t.Errorf("more than a park: got %v, want an invalid expiry", err)
		}

		l, err := redislock.On(s).Obtain(t.Context(), "k", time.Minute, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Refresh(t.Context(), time.Hour, nil); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Refresh: got %v, want %v", err, errors.ErrUnsupported)
		}
		time.Sleep(time.Minute + time.Millisecond)
		wantHeld(t, store, false, "k")
	})
}

func TestExtendAfterCloseLeavesTheKeyLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New(nil)
		s := newSession(t, store)
		m := mustLock(t, redsync.On(s).NewMutex("k", redsync.WithSetNXOnExtend()))
		if err := s.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if ok, _ := m.Extend(); ok {
			t.Error("Extend succeeded after Close")
		}
		wantHeld(t, store, true, "k")
	})
}
