package gocronlock

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// refusingBackend fails each Acquire with err, if that is set.
type refusingBackend struct {
	backend.Backend
	err error
}

func (b *refusingBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if b.err != nil {
		return backend.Lease{}, b.err
	}
	return b.Backend.Acquire(ctx, want)
}

func TestLockerRemembersOnlyAFewJobsThatFailed(t *testing.T) {
	// Use a fake clock, since each failure is retried after a pause.
	synctest.Test(t, testRemembersOnlyAFewJobs)
}

func testRemembersOnlyAFewJobs(t *testing.T) {
	for _, c := range []struct {
		err  error
		want int
	}{
		{err: nil, want: 0},
		{err: backend.ErrHeld, want: 0},
		{err: &backend.Error{Err: backend.ErrUnavailable, Unsent: true}, want: maxFailedJobs},
	} {
		b := &refusingBackend{memory.New(nil), c.err}
		s, err := mutex.NewSession(b, &mutex.Options{MinHold: time.Minute, Report: func(string, error) {}})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		locker := NewLocker[Lock](s)
		for i := range maxFailedJobs + 10 {
			if lock, err := locker.Lock(t.Context(), strconv.Itoa(i)); err == nil {
				_ = lock.Unlock(t.Context())
			}
		}
		if got := len(locker.failedJobs.reporters); got != c.want {
			t.Errorf("after runs that ended with %v, the Locker remembers %d jobs, want %d", c.err, got, c.want)
		}
	}
}
