package cas_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

// readCounter counts the reads of the key "0". It hides Watch, so waiters poll.
type readCounter struct {
	cas.Store
	reads atomic.Int64
}

func (c *readCounter) Get(ctx context.Context, key string) (cas.Entry, error) {
	if key == "0" {
		c.reads.Add(1)
	}
	return c.Store.Get(ctx, key)
}

func TestPollPauseGrowsToItsLimitDuringALongHold(t *testing.T) {
	for name, c := range map[string]struct {
		options cas.Options
		waiters int
		longest time.Duration
	}{
		"defaults":         {options: cas.Options{}, waiters: 1, longest: time.Second},
		"Poll":             {options: cas.Options{Poll: ms}, waiters: 1, longest: 50 * ms},
		"Poll and a crowd": {options: cas.Options{Poll: 5 * ms}, waiters: 100, longest: 500 * ms},
		"MaxPoll":          {options: cas.Options{MaxPoll: 20 * ms}, waiters: 1, longest: 20 * ms},
		"both":             {options: cas.Options{Poll: ms, MaxPoll: time.Second}, waiters: 1, longest: time.Second},
	} {
		runWithHeldKey(t, name, func(s heldKeyFixture) {
			store := &readCounter{Store: s.newClient().Store()}
			b, err := cas.New(store, &c.options)
			wantErrorIs(s.T, "New", err, nil)
			for i := range c.waiters {
				key := fmt.Sprint(i)
				mustAcquire(s.T, s.holder, newLease(key, "holder", time.Hour))
				go b.Wait(s.Context(), newLease(key, "waiter", time.Minute))
			}
			// Wait until the pauses have grown to their limit. The measurement has to end within
			// 15 s, since from then on a waiter also reads to renew its queue entry.
			time.Sleep(8 * time.Second)

			store.reads.Store(0)
			time.Sleep(6 * c.longest)
			// A pause may be up to a quarter shorter than its limit.
			if reads := store.reads.Load(); reads < 6 || reads > 8 {
				s.Errorf("%d reads in %v, want 6 to 8", reads, 6*c.longest)
			}
		})
	}
}
