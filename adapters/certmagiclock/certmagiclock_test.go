package certmagiclock_test

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

// If each Unlock woke all waiters, the allocations would grow with the square of their number.
func TestWorkGrowsWithTheWaitersForAName(t *testing.T) {
	allocations := func(waiters int) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		synctest.Test(t, func(t *testing.T) {
			s, err := mutex.NewSession(memory.New(nil), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close(t.Context())
			locker := certmagiclock.New(s)
			var all sync.WaitGroup
			for range waiters {
				all.Go(func() {
					if err := locker.Lock(t.Context(), "example.com"); err != nil {
						t.Error(err)
					}
					time.Sleep(time.Millisecond)
					if err := locker.Unlock(t.Context(), "example.com"); err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
		})
		runtime.ReadMemStats(&after)
		return after.Mallocs - before.Mallocs
	}
	if few, many := allocations(50), allocations(500); many > 20*few {
		t.Errorf("got %d allocations for 50 waiters and %d for 500, want about ten times as many", few, many)
	}
}

func TestMaxWaitLimitsTheWaitForAnotherGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker := certmagiclock.New(mutextest.New(t).Session(nil)).With(mutex.LockOptions{MaxWait: time.Second})
		if err := locker.Lock(t.Context(), "example.com"); err != nil {
			t.Fatal(err)
		}
		defer locker.Unlock(t.Context(), "example.com")

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		err := locker.Lock(ctx, "example.com")
		if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took != time.Second {
			t.Errorf("got %v after %v, want a time-out after 1s", err, took)
		}
	})
}
