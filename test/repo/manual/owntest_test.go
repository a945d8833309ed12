package manual_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

// index simulates a job under a lock. The job lasts for the given duration, or until ctx ends.
func index(ctx context.Context, s *mutex.Session, takes time.Duration) error {
	return s.Mutex("index").Do(ctx, func(ctx context.Context) error {
		select {
		case <-time.After(takes):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

func TestIndexStopsInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // minutes pass in no time
		store := mutextest.New(t)
		time.AfterFunc(time.Minute, func() { store.Down() })
		err := index(t.Context(), store.Session(nil), 10*time.Minute)
		if !errors.Is(err, mutex.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
	})
}

func TestHostsIndexOneAfterTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, began := memory.New(nil), time.Now()
		var hosts errgroup.Group
		for range 2 {
			s, err := mutex.NewSession(b, nil) // each host has its own session
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close(t.Context())
			hosts.Go(func() error { return index(t.Context(), s, time.Minute) })
		}
		if err := hosts.Wait(); err != nil || time.Since(began) < 2*time.Minute {
			t.Errorf("both were done after %v (%v), want at least 2 minutes", time.Since(began), err)
		}
	})
}
