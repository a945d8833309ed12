package limit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

const (
	maxDelay = 100 * time.Millisecond
	maxWait  = 5 * time.Second
)

// occupy takes n slots, which have to be free.
func occupy(t *testing.T, l *Limiter, c Class, n int) (last Slot) {
	t.Helper()
	for range n {
		var err error
		last, err = l.Enter(t.Context(), c)
		if err != nil {
			t.Fatalf("got %v, want a free slot", err)
		}
	}
	return last
}

func TestHoldersGoFirstAndTheOthersTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Fixed(1)
		first := occupy(t, l, Ordinary, 1)
		var got []int
		for i, c := range []Class{Poll, Poll, Poll, Ordinary, Ordinary, Release, Renewal, Renewal} {
			l.Go(c, func() bool {
				got = append(got, i)
				return false
			})
		}
		first.Leave()
		synctest.Wait()
		if want := []int{6, 7, 5, 0, 3, 1, 4, 2}; !slices.Equal(got, want) {
			t.Errorf("got the order %v, want %v", got, want)
		}
	})
}

func TestCallerThatGivesUpAtItsTurnLeavesTheSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Fixed(1)
		for range 100 {
			first := occupy(t, l, Ordinary, 1)
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				slot, err := l.Enter(ctx, Ordinary)
				if err == nil {
					slot.Leave()
				} else if !errors.Is(err, context.Canceled) {
					t.Errorf("got %v, want the context's error", err)
				}
			}()
			synctest.Wait()
			cancel()
			first.Leave()
			synctest.Wait()
		}
	})
}

func TestRequestsThatHangDelayNoHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Adaptive(maxDelay, maxWait, backend.ErrUnavailable)
		for _, c := range []Class{Ordinary, Release, Renewal} {
			occupy(t, l, c, burst)
		}
	})
}

func TestOnlyAPollOutwaitsABusyStore(t *testing.T) {
	const answersFor = time.Minute
	for class, want := range map[Class]time.Duration{Ordinary: maxWait, Poll: answersFor + maxWait} {
		synctest.Test(t, func(t *testing.T) {
			l := Adaptive(maxDelay, maxWait, backend.ErrUnavailable)
			occupy(t, l, Ordinary, burst)
			occupy(t, l, Release, burst)
			for at := time.Second; at < answersFor; at += time.Second {
				defer time.AfterFunc(at, func() { l.Go(Renewal, func() bool { return true }) }).Stop()
			}
			began := time.Now()
			_, err := l.Enter(t.Context(), class)
			if !errors.Is(err, ErrBusy) || !errors.Is(err, backend.ErrUnavailable) || time.Since(began) != want {
				t.Errorf("class %d: got %v after %v, want ErrBusy after %v", class, err, time.Since(began), want)
			}
		})
	}
}

func TestWindowFollowsTheStore(t *testing.T) {
	const callers = 600
	for _, store := range []struct {
		name        string
		connections int
		roundTrip   time.Duration
		least, most int64 // in flight
	}{
		{"slow", 1, 10 * time.Millisecond, minWindow, burst},
		{"far", callers, time.Second, callers, callers},
		{"far and limited", 100, 200 * time.Millisecond, 100, 400},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := Adaptive(maxDelay, maxWait, backend.ErrUnavailable)
			occupy(t, l, Ordinary, 1).Answered() // at first the store answers at once
			ctx, stop := context.WithCancel(t.Context())
			connections := make(chan struct{}, store.connections)
			var inFlight atomic.Int64
			var all sync.WaitGroup
			for i := range callers {
				// The window keeps no more than a burst of unused room. If all answers came at one instant,
				// the order of the goroutines would decide how much is unused.
				roundTrip := store.roundTrip + time.Duration(i)
				all.Go(func() {
					for ctx.Err() == nil {
						slot, err := l.Enter(ctx, Poll)
						if err != nil {
							return
						}
						inFlight.Add(1)
						connections <- struct{}{}
						time.Sleep(roundTrip)
						<-connections
						inFlight.Add(-1)
						slot.Answered()
						slot.Leave()
					}
				})
			}
			time.Sleep(10 * time.Second)
			synctest.Wait()
			if got := inFlight.Load(); got < store.least || got > store.most {
				t.Errorf("%s store: got %d requests in flight, want %d to %d", store.name, got, store.least, store.most)
			}
			stop()
			all.Wait()
		})
	}
}
