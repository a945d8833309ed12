package gocronlock_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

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
