package certmagiclock_test

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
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
