package mutex_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

func TestWaitPolicyCanBeSharedAndReused(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newDouble()
		h, err := newMutex(t, b.Inner, nil).Hold(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		o := &mutex.Options{Wait: retry.Limit(retry.Constant(100*ms), 7)}
		for range 2 {
			before := len(b.Calls("acquire"))
			var wg sync.WaitGroup
			for range 50 {
				m := newMutex(t, b, o)
				wg.Go(func() {
					begin := time.Now()
					wantErr(t, m.Lock(t.Context()), mutex.ErrHeld)
					wantElapsed(t, begin, 700*ms)
				})
			}
			wg.Wait()
			if got := len(b.Calls("acquire")) - before; got != 50*8 {
				t.Errorf("%d attempts; want %d", got, 50*8)
			}
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// An ExponentialBackOff reads InitialInterval only in Reset, so Lock must reset the back-off before
// using it.
func TestBackOffOfWaitIsReset(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		mustHold(t, newMutex(t, n.Inner, nil))
		wait := retry.Limit(func() backoff.BackOff {
			b := backoff.NewExponentialBackOff()
			b.InitialInterval, b.Multiplier, b.RandomizationFactor = 10*ms, 2, 0
			return b
		}, 3)
		begin := time.Now()
		wantErr(t, newMutex(t, n, &mutex.Options{Wait: wait}).Lock(t.Context()), mutex.ErrHeld)
		wantElapsed(t, begin, 70*ms)
	})
}

func TestDefaultPollSlowsDownForOneLongHold(t *testing.T) {
	oneHold := func() backend.Token { return 7 }
	manyHolds := func() backend.Token { return backend.Token(time.Now().UnixMilli()) }
	for name, c := range map[string]struct {
		wait              retry.Policy
		holder            func() backend.Token
		shortest, longest time.Duration
	}{
		"one hold":   {nil, oneHold, 750 * ms, time.Second},
		"many holds": {nil, manyHolds, ms, 250 * ms},
		"own policy": {retry.Constant(70 * ms), oneHold, 70 * ms, 70 * ms},
	} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
				return backend.Lease{Token: c.holder()}, backend.ErrHeld
			})
			wantErr(t, newMutex(t, n, &mutex.Options{Wait: c.wait}).Lock(timeoutContext(t, 30*time.Second)), mutex.ErrHeld)
			calls := n.Calls("acquire")
			for i := len(calls) - 20; i < len(calls); i++ {
				if got := calls[i].At.Sub(calls[i-1].At); got < c.shortest || got > c.longest {
					t.Errorf("%s: got a pause of %v; want %v to %v", name, got, c.shortest, c.longest)
				}
			}
		})
	}
}

func TestWaitPolicyWithoutPausesCausesNoBusyLoop(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		mustHold(t, newMutex(t, n.Inner, nil))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		o := &mutex.Options{Wait: func() backoff.BackOff { return &backoff.ZeroBackOff{} }}
		wantErr(t, newMutex(t, n, o).Lock(ctx), context.DeadlineExceeded, mutex.ErrHeld)
		if got := len(n.Calls("acquire")); got > 1001 {
			t.Errorf("%d attempts in a second", got)
		}
	})
}
