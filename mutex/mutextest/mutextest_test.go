package mutextest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

var quietOptions = &mutex.Options{Report: func(string, error) {}}

func workForTenMinutes(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(10 * time.Minute):
		return nil
	}
}

func TestFaultsReachTheProgram(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*testing.T, *mutextest.Store)
		want  error
	}{
		"lost": {func(_ *testing.T, s *mutextest.Store) {
			time.AfterFunc(time.Minute, func() { s.Lose("k") })
		}, mutex.ErrLost},
		"down before the lock": {func(_ *testing.T, s *mutextest.Store) {
			s.Down()
		}, backend.ErrUnavailable},
		"briefly down before the lock": {func(_ *testing.T, s *mutextest.Store) {
			time.AfterFunc(20*time.Second, s.Down())
		}, nil},
		"down in a hold": {func(_ *testing.T, s *mutextest.Store) {
			time.AfterFunc(time.Minute, func() { s.Down() })
		}, mutex.ErrLost},
		"briefly down in a hold": {func(_ *testing.T, s *mutextest.Store) {
			time.AfterFunc(time.Minute, func() { time.AfterFunc(4*time.Second, s.Down()) })
		}, nil},
		"down in a wait": {func(t *testing.T, s *mutextest.Store) {
			if err := s.Session(quietOptions).Mutex("k").Lock(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(time.Minute, func() { s.Down() })
		}, backend.ErrUnavailable},
		"one of two outages ends": {func(_ *testing.T, s *mutextest.Store) {
			s.Down()
			up := s.Down()
			up()
			up()
		}, backend.ErrUnavailable},
	} {
		for _, mode := range []string{"writer", "reader"} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					store := mutextest.New(t)
					c.fault(t, store)
					m := store.Session(quietOptions).RWMutex("k")
					do := m.Do
					if mode == "reader" {
						do = m.RDo
					}
					if err := do(t.Context(), workForTenMinutes); !errors.Is(err, c.want) {
						t.Errorf("got %v, want %v", err, c.want)
					}
				})
			})
		}
	}
}

// failureRecorder is a testing.TB that records a failure instead of failing the test.
type failureRecorder struct {
	testing.TB
	failure string
}

func (r *failureRecorder) Errorf(format string, args ...any) {
	r.failure = fmt.Sprintf(format, args...)
}

func TestLosingAFreeKeyFailsTheTest(t *testing.T) {
	r := &failureRecorder{TB: t}
	mutextest.New(r).Lose("k")
	if want := `mutextest: Lose("k"): nobody holds it`; r.failure != want {
		t.Errorf("got %q, want %q", r.failure, want)
	}
}
