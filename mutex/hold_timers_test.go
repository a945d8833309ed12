package mutex_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// Each hold ends on time, in whatever order the other holds begin and end.
func TestManyHoldsOfASessionEachEndOnTime(t *testing.T) {
	for seed := range uint64(effort.Rounds(20)) {
		runInBubble(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			s, err := mutex.NewSession(memory.New(nil), &mutex.Options{RenewEvery: -1})
			if err != nil {
				t.Fatal(err)
			}
			var wg sync.WaitGroup
			for i := range 200 {
				time.Sleep(time.Duration(rng.Int64N(int64(100 * ms))))
				begin, h := time.Now(), mustHold(t, s.Mutex(fmt.Sprint(i)))
				unlockAt := time.Duration(rng.Int64N(int64(2 * defaultValidity)))
				wg.Go(func() {
					select {
					case <-h.Lost():
						wantElapsed(t, begin, defaultValidity-ms)
					case <-time.After(unlockAt):
						if h.Unlock(t.Context()) != nil || time.Since(begin) >= defaultValidity {
							t.Errorf("not lost after %v", time.Since(begin))
						}
					}
				})
			}
			wg.Wait()
		})
	}
}

// slowEndObserver is a layer whose observer blocks for an hour when a hold of key ends.
type slowEndObserver struct {
	backend.Backend
	key string
}

func (s slowEndObserver) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	if e.Op == mutex.OpEnded && e.Key == s.key {
		time.Sleep(time.Hour)
	}
	return ctx, nil
}

func TestSlowObserverDoesNotDelayOtherHoldsLossSignals(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, err := mutex.NewSession(slowEndObserver{memory.New(nil), "first"}, &mutex.Options{RenewEvery: -1})
		if err != nil {
			t.Fatal(err)
		}
		mustHold(t, s.Mutex("first"))
		begin, same := time.Now(), mustHold(t, s.Mutex("at the same time"))
		time.Sleep(time.Second)
		later := mustHold(t, s.Mutex("later"))
		<-same.Lost()
		wantElapsed(t, begin, defaultValidity-ms)
		<-later.Lost()
		wantElapsed(t, begin, time.Second+defaultValidity-ms)
		time.Sleep(time.Hour)
	})
}

// The holds of a lease share its timer. The timer may fire between two holds, while the second
// holder asks for tokens. The second hold is still renewed.
func TestHoldIsRenewedThoughItsTimerFiredDuringTheHandOver(t *testing.T) {
	for _, raiseTakes := range []time.Duration{0, 2 * time.Second, 4 * time.Second} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnRequest(func(_ context.Context, c backendtest.Call) error {
				if c.Verb == backendtest.Acquire && c.Lease.Token > 0 {
					time.Sleep(raiseTakes)
				}
				return nil
			})
			m := newMutex(t, n, nil)
			first, next := mustHold(t, m), make(chan *mutex.Hold)
			go func() { next <- mustHold(t, m) }()
			time.Sleep(ms)
			if err := first.Unlock(t.Context()); err != nil {
				t.Fatal(err)
			}
			second := <-next
			if got := len(n.Calls(backendtest.Release)); got != 0 {
				t.Fatalf("a raise of %v: %d releases, want a hand-over", raiseTakes, got)
			}
			time.Sleep(3 * defaultValidity)
			if err := second.Unlock(t.Context()); err != nil {
				t.Errorf("a raise of %v: got %v, want that the hold was renewed", raiseTakes, err)
			}
		})
	}
}

// The timer is set after the observer has seen the hold begin, so it has to allow for the time that
// the observer took.
func TestSlowObserverOfAGrantDoesNotDelayTheLoss(t *testing.T) {
	// With such a short TTL, the hold expires before the timer would fire to call Describe.
	const ttl = 800 * ms
	runInBubble(t, func(t *testing.T) {
		begin := time.Now()
		h := mustHold(t, newMutex(t, slowGrantObserver{memory.New(nil)}, &mutex.Options{TTL: ttl, RenewEvery: -1}))
		<-h.Lost()
		wantElapsed(t, begin, ttl-backend.Drift(ttl)-ms)
	})
}

// slowGrantObserver is a layer whose observer blocks for half a second when a hold begins.
type slowGrantObserver struct{ backend.Backend }

func (slowGrantObserver) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	if e.Op == mutex.OpAcquired {
		time.Sleep(500 * ms)
	}
	return ctx, nil
}
