package adapters_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-migrate/migrate/v4/database"
	"github.com/tus/tusd/v2/pkg/handler"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/adapters/gooselock"
	"github.com/distmutex/distmutex/adapters/migratelock"
	"github.com/distmutex/distmutex/adapters/tusdlock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// These adapters may hold a lock for hours without a report, but obey a MaxHold that the user has
// set.
func TestMaxHoldIsUnlimitedUnlessItIsSet(t *testing.T) {
	const key = "k"
	named := mutex.LockOptions{Label: "a second With keeps what the first has set"}
	adapters := map[string]func(context.Context, *mutex.Session, mutex.LockOptions) (any, error){
		"certmagic": func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (any, error) {
			l := certmagiclock.New(s).With(o).With(named)
			return l, l.Lock(ctx, key)
		},
		"elector": func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (any, error) {
			l := gocronlock.NewElector(s.Mutex(key).With(o))
			return l, l.IsLeader(ctx)
		},
		"goose": func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (any, error) {
			l := gooselock.New(s.Mutex(key).With(o))
			return l, l.Lock(ctx, nil)
		},
		"migrate": func(_ context.Context, s *mutex.Session, o mutex.LockOptions) (any, error) {
			l := migratelock.New[database.Driver](&migrateDB{}, s.Mutex(key).With(o), 0)
			return l, l.Lock()
		},
		"tusd": func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (any, error) {
			l, _ := tusdlock.NewWithPrefix[handler.Lock](s, key, handler.ErrLockTimeout).With(o).With(named).NewLock("")
			return l, l.Lock(ctx, func() {})
		},
	}
	for name, lock := range adapters {
		for _, tc := range []struct {
			session, lock time.Duration
			want          error // the result of another process's TryLock after 70 minutes
		}{
			{session: 0, lock: 0, want: mutex.ErrHeld},
			{session: time.Hour, lock: 0, want: nil},
			{session: 0, lock: time.Hour, want: nil},
		} {
			t.Run(fmt.Sprintf("%s/session=%v,lock=%v", name, tc.session, tc.lock), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := memory.New(nil)
					var r reportLog
					s, other := newSession(t, b, &mutex.Options{MaxHold: tc.session, Report: r.add}), newSession(t, b, nil)
					defer s.Close(t.Context())
					defer other.Close(t.Context())
					handle, err := lock(t.Context(), s, mutex.LockOptions{MaxHold: tc.lock})
					if err != nil {
						t.Fatal(err)
					}
					defer runtime.KeepAlive(handle) // a dropped handle is reported
					time.Sleep(70 * time.Minute)
					if err := other.Mutex(key).TryLock(t.Context()); !errors.Is(err, tc.want) {
						t.Errorf("got %v, want %v", err, tc.want)
					}
					if tc.want != nil {
						r.want(t, "after 70 minutes")
					}
				})
			})
		}
	}
}

func TestGocronKeepsMinHoldWhenWithIsCalledAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSession(t, memory.New(nil), nil)
		defer s.Close(t.Context())
		locker := gocronlock.NewLocker[gocronlock.Lock](s).With(mutex.LockOptions{MinHold: time.Minute}).With(mutex.LockOptions{MaxHold: 6 * time.Hour})
		lock, err := locker.Lock(t.Context(), "k")
		if err != nil {
			t.Fatal(err)
		}
		if err := lock.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := locker.Lock(t.Context(), "k"); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("a second run within MinHold got %v, want ErrHeld", err)
		}
	})
}
