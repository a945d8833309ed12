package gocronlock_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/cronlock"
	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

func TestJobWithoutMinHoldIsRefused(t *testing.T) {
	var reports []error
	s := mutextest.New(t).Session(&mutex.Options{Report: func(_ string, err error) { reports = append(reports, err) }})
	locker := gocronlock.NewLocker[gocronlock.Lock](s)
	for range 3 {
		_, err := locker.Lock(t.Context(), "job")
		if invalid, ok := errors.AsType[*backend.InvalidError](err); !ok || invalid.Field != "MinHold" {
			t.Errorf("Lock returned %v, want an invalid MinHold", err)
		}
	}
	const advice = "Choosing MinHold"
	if len(reports) != 1 || !strings.Contains(reports[0].Error(), advice) {
		t.Errorf("reported %v, want %q once", reports, advice)
	}

	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, advice) {
			t.Errorf("Wrapper panicked with %q, want %q", got, advice)
		}
	}()
	cronlock.Wrapper[cronlock.Job](t.Context(), s.Mutex("job"), nil)
}

func TestCloseLeavesTheKeyOfARunningJobLockedAfterItsMinHold(t *testing.T) {
	for _, name := range []string{"Locker", "cronlock"} {
		synctest.Test(t, func(t *testing.T) {
			store := mutextest.New(t)
			s := newHostSession(t, store.Backend(), mutex.Options{})
			err := errors.New("the job has not run")
			schedulers[name](t.Context(), s, func() {
				time.Sleep(time.Minute)
				_ = s.Close(t.Context())
				err = store.Session(nil).Mutex("job").TryLock(t.Context())
			})
			if !errors.Is(err, mutex.ErrHeld) {
				t.Errorf("%s: another host got %v, want %v", name, err, mutex.ErrHeld)
			}
		})
	}
}
