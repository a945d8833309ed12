package adapters_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-migrate/migrate/v4/database"
	"github.com/tus/tusd/v2/pkg/handler"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/adapters/gooselock"
	"github.com/distmutex/distmutex/adapters/migratelock"
	"github.com/distmutex/distmutex/adapters/tusdlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

// lockers lock the key "k" as their frameworks do.
var lockers = map[string]func(context.Context, *mutex.Session) (unlock func() error, err error){
	"goose": func(ctx context.Context, s *mutex.Session) (func() error, error) {
		l := gooselock.New(s.Mutex("k"))
		return func() error { return l.Unlock(ctx, nil) }, l.Lock(ctx, nil)
	},
	"goose's SessionLocker": func(ctx context.Context, s *mutex.Session) (func() error, error) {
		l := gooselock.New(s.Mutex("k"))
		return func() error { return l.SessionUnlock(ctx, nil) }, l.SessionLock(ctx, nil)
	},
	"golang-migrate": func(_ context.Context, s *mutex.Session) (func() error, error) {
		d := migratelock.New[database.Driver](nil, s.Mutex("k"), 0)
		return d.Unlock, d.Lock()
	},
	"certmagic": func(ctx context.Context, s *mutex.Session) (func() error, error) {
		l := certmagiclock.New(s)
		return func() error { return l.Unlock(ctx, "k") }, l.Lock(ctx, "k")
	},
	"tusd": func(ctx context.Context, s *mutex.Session) (func() error, error) {
		l, _ := tusdlock.NewWithPrefix[handler.Lock](s, "", handler.ErrLockTimeout).NewLock("k")
		return l.Unlock, l.Lock(ctx, func() {})
	},
}

func TestCloseFreesAKeyOnlyIfTheFrameworkHasFinished(t *testing.T) {
	for name, lock := range lockers {
		for work, want := range map[time.Duration]error{time.Second / 2: nil, time.Minute: mutex.ErrHeld} {
			synctest.Test(t, func(t *testing.T) {
				store := mutextest.New(t)
				s := store.Session(nil)
				unlock, err := lock(t.Context(), s)
				if err != nil {
					t.Fatal(err)
				}
				time.AfterFunc(work, func() { _ = unlock() })
				begun := time.Now()
				if err := s.Close(t.Context()); err != nil || time.Since(begun) != min(work, time.Second) {
					t.Errorf("%s: Close returned %v after %v, with work of %v", name, err, time.Since(begun), work)
				}
				if err := store.Session(nil).Mutex("k").TryLock(t.Context()); !errors.Is(err, want) {
					t.Errorf("%s: with work of %v, the next process got %v, want %v", name, work, err, want)
				}
			})
		}
	}
}

// closingObserver closes a session as soon as it has acquired a lock.
type closingObserver struct {
	backend.Backend
	s *mutex.Session
}

func (o *closingObserver) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	if e.Op == mutex.OpAcquired {
		_ = o.s.Close(ctx)
	}
	return ctx, nil
}

func TestFrameworkDoesNotStartIfCloseHasFreedItsNewLock(t *testing.T) {
	for name, lock := range lockers {
		synctest.Test(t, func(t *testing.T) {
			o := &closingObserver{Backend: mutextest.New(t).Backend()}
			var err error
			if o.s, err = mutex.NewSession(o, nil); err != nil {
				t.Fatal(err)
			}
			if _, err := lock(t.Context(), o.s); !errors.Is(err, mutex.ErrLost) {
				t.Errorf("%s: got %v, want %v", name, err, mutex.ErrLost)
			}
		})
	}
}

func TestCloseAsksAnUploadToStopAndReleasesItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := mutextest.New(t)
		s := store.Session(nil)
		l, _ := tusdlock.NewWithPrefix[handler.Lock](s, "", handler.ErrLockTimeout).NewLock("k")
		err := l.Lock(t.Context(), func() { _ = l.Unlock() })
		if err := errors.Join(err, s.Close(t.Context()), store.Session(nil).Mutex("k").TryLock(t.Context())); err != nil {
			t.Error(err)
		}
	})
}
