package tusdlock_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/tusdlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// Unlock ends the latest hold of its lock, so the key must not become free during a loop's pause.
func TestSecondUnlockStopsTheRepeatedRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := backendtest.New(memory.New(nil))
		s, err := mutex.NewSession(store, &mutex.Options{Report: func(string, error) {}})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		l, err := tusdlock.NewWithPrefix[Lock](s, "tusd/", ErrLockTimeout).NewLock("upload")
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Lock(t.Context(), func() {}); err != nil {
			t.Fatal(err)
		}
		store.OnRelease(func(context.Context, backend.Lease) error { return backend.ErrUnavailable })
		for range 2 {
			if err := l.Unlock(); !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("Unlock during the outage: got %v, want %v", err, backend.ErrUnavailable)
			}
		}
		store.OnRelease(nil)
		time.Sleep(5 * time.Second)
		if err := s.Mutex("tusd/upload").TryLock(t.Context()); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("TryLock during the pause: got %v, want %v", err, mutex.ErrHeld)
		}
	})
}
