package limit

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

const (
	testPeriod  = MaxPeriod
	testMaxWait = 5 * time.Second
)

// mustTakeSlots takes n slots, which have to be free.
func mustTakeSlots(t *testing.T, l *Limiter, c Class, n int) (last Slot) {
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

// newLimiterWithWindow returns the limiter of a session whose MaxInFlight is n.
func newLimiterWithWindow(n int) *Limiter {
	return NewSetting(n).Apply(Adaptive(testPeriod, testMaxWait, backend.ErrUnavailable))
}

func TestRenewalsAndReleasesGoFirstAndOthersAlternate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Fixed(1)
		first := mustTakeSlots(t, l, Ordinary, 1)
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

func TestCancelledEnterDoesNotLeakSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Fixed(1)
		for range 100 {
			first := mustTakeSlots(t, l, Ordinary, 1)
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

func TestHungRequestsDoNotDelayRenewalsOrReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Adaptive(testPeriod, testMaxWait, backend.ErrUnavailable)
		for _, c := range []Class{Ordinary, Release, Renewal} {
			mustTakeSlots(t, l, c, minOpenWindow)
		}
	})
}

func TestPollsUseOnlyHalfOfANarrowedWindow(t *testing.T) {
	const size = 2 * minOpenWindow
	for name, c := range map[string]struct {
		window          window
		ordinary, polls int
	}{
		"open":                        {window: window{recentAnswers: size / openGrowthFactor}, ordinary: 0, polls: size},
		"closed":                      {window: window{state: stateClosed, recentAnswers: size}, ordinary: 0, polls: size / 2},
		"closed, and small":           {window: window{state: stateClosed, recentAnswers: minOpenWindow / 2}, ordinary: 0, polls: minOpenWindow / 2},
		"closed, beside a few others": {window: window{state: stateClosed, recentAnswers: size}, ordinary: 10, polls: size/2 - 10},
		"closed, beside many others":  {window: window{state: stateClosed, recentAnswers: size}, ordinary: size / 2, polls: minClosedWindow},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := Adaptive(testPeriod, testMaxWait, backend.ErrUnavailable)
			l.window = c.window
			mustTakeSlots(t, l, Ordinary, c.ordinary)
			polls := 0
			for ; l.hasRoom(Poll); polls++ {
				mustTakeSlots(t, l, Poll, 1)
			}
			if polls != c.polls {
				t.Errorf("%s: got room for %d polls, want %d", name, polls, c.polls)
			}
		})
	}
}

func TestPollsAlternateWithOtherRequestsWhenWindowIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Adaptive(testPeriod, testMaxWait, backend.ErrUnavailable)
		l.window = window{state: stateClosed, recentAnswers: minOpenWindow}
		mustTakeSlots(t, l, Poll, minOpenWindow/2)
		last := mustTakeSlots(t, l, Ordinary, minOpenWindow/2)
		var got []Class
		for _, c := range []Class{Ordinary, Ordinary, Poll, Poll} {
			l.Go(c, func() bool {
				got = append(got, c)
				return false
			})
		}
		last.Leave()
		synctest.Wait()
		if want := []Class{Poll, Ordinary, Poll, Ordinary}; !slices.Equal(got, want) {
			t.Errorf("got the order %v, want %v", got, want)
		}
	})
}

func TestOnlyPollsWaitBeyondMaxWait(t *testing.T) {
	const answersFor = time.Minute
	for class, want := range map[Class]time.Duration{Ordinary: testMaxWait, Poll: answersFor + testMaxWait} {
		synctest.Test(t, func(t *testing.T) {
			l := newLimiterWithWindow(1)
			mustTakeSlots(t, l, Ordinary, 1)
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

func TestWindowClosesOnlyWhereThatHelpsRenewals(t *testing.T) {
	const callers = 600
	for _, store := range []struct {
		name        string
		connections int
		roundTrip   time.Duration
		renews      bool
		least, most int64 // bounds on the requests in flight
	}{
		{name: "narrow", connections: 1, roundTrip: 10 * time.Millisecond, renews: true, least: minClosedWindow, most: minOpenWindow / 2},
		{name: "narrow, without holders", connections: 1, roundTrip: 10 * time.Millisecond, renews: false, least: minOpenWindow, most: minOpenWindow},
		{name: "far", connections: 2 * callers, roundTrip: 400 * time.Millisecond, renews: true, least: callers, most: callers},
		{name: "so far that renewals are late", connections: 2 * callers, roundTrip: time.Second, renews: true, least: minOpenWindow, most: callers},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := Adaptive(testPeriod, testMaxWait, backend.ErrUnavailable)
			ctx, stop := context.WithCancel(t.Context())
			connections := make(chan struct{}, store.connections)
			request := func() bool {
				connections <- struct{}{}
				time.Sleep(store.roundTrip)
				<-connections
				return true
			}
			var inFlight atomic.Int64
			var all sync.WaitGroup
			for i := range callers {
				all.Go(func() {
					time.Sleep(time.Duration(i) * time.Millisecond)
					for ctx.Err() == nil {
						slot, err := l.Enter(ctx, Poll)
						if err != nil {
							return
						}
						inFlight.Add(1)
						request()
						inFlight.Add(-1)
						slot.Answered()
						slot.Leave()
					}
				})
			}
			time.Sleep(3 * time.Second)
			if store.renews {
				l.Go(Renewal, request)
			}
			time.Sleep(20 * time.Second)
			synctest.Wait()
			if got := inFlight.Load(); got < store.least || got > store.most {
				t.Errorf("%s store: got %d requests in flight, want %d to %d", store.name, got, store.least, store.most)
			}
			stop()
			all.Wait()
		})
	}
}

func TestRequestsThatHangStopCounting(t *testing.T) {
	for name, c := range map[string]struct {
		answers bool
		want    time.Duration
	}{
		"when a later one is answered": {answers: true, want: 0},
		"when the store is silent":     {answers: false, want: (periodsUntilLate + 1) * testPeriod},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := Adaptive(testPeriod, testMaxWait, backend.ErrUnavailable)
			mustTakeSlots(t, l, Ordinary, minOpenWindow)
			l.Go(Renewal, func() bool { return c.answers })
			began := time.Now()
			mustTakeSlots(t, l, Ordinary, minOpenWindow)
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: got room after %v, want %v", name, got, c.want)
			}
		})
	}
}

// measureMissedPercent sends requests at a constant rate to a store that serves any number at once.
// It returns the percentage of requests in the second half of the run that missed their deadline.
func measureMissedPercent(rate int, length, deadline time.Duration, roundTrip func() time.Duration) int {
	l := Adaptive(testPeriod, testMaxWait, backend.ErrUnavailable)
	request := func(takes time.Duration) bool {
		ctx, cancel := context.WithTimeout(context.Background(), deadline)
		defer cancel()
		slot, err := l.Enter(ctx, Ordinary)
		defer slot.Leave()
		if err != nil || !sleep.For(ctx, takes) {
			return false
		}
		slot.Answered()
		return true
	}

	half := rate * int(length/time.Second) / 2
	var missed atomic.Int64
	var all sync.WaitGroup
	for i := range 2 * half {
		takes := roundTrip()
		all.Go(func() {
			if !request(takes) && i >= half {
				missed.Add(1)
			}
		})
		time.Sleep(time.Second / time.Duration(rate))
	}
	all.Wait()
	return 100 * int(missed.Load()) / half
}

func TestUnevenLatencyIsNotTakenForABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		uneven := func() time.Duration {
			return time.Duration(float64(300*time.Millisecond) * min(math.Exp(0.8*random.NormFloat64()), 6))
		}
		if missed := measureMissedPercent(200, 10*time.Second, 2*time.Second, uneven); missed > 1 {
			t.Errorf("%d %% of the requests have failed, want at most 1 %%", missed)
		}
	})
}

func TestWindowRecoversFromAHiccup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		hiccup := func() time.Duration {
			if at := time.Since(began); at > time.Second && at < 3*time.Second {
				return 700 * time.Millisecond
			}
			return 100 * time.Millisecond
		}
		if missed := measureMissedPercent(400, 12*time.Second, time.Second, hiccup); missed > 0 {
			t.Errorf("from three seconds after the hiccup, %d %% of the requests have failed, want none", missed)
		}
	})
}

func TestQueueAlternatesBetweenOldestAndNewest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiterWithWindow(1)
		last := mustTakeSlots(t, l, Ordinary, 1)
		var got []int
		for i := range 5 {
			l.Go(Ordinary, func() bool {
				got = append(got, i)
				return false
			})
		}
		last.Leave()
		synctest.Wait()
		if want := []int{0, 4, 1, 3, 2}; !slices.Equal(got, want) {
			t.Errorf("got the order %v, want %v", got, want)
		}
	})
}

func TestWithdrawalsTakeAtMostHalfOfTheRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiterWithWindow(64)
		mustTakeSlots(t, l, Withdrawal, 64)
		mustTakeSlots(t, l, Ordinary, 32)
		for _, c := range []Class{Withdrawal, Ordinary} {
			if _, err := l.Enter(t.Context(), c); !errors.Is(err, ErrBusy) {
				t.Errorf("class %d: got %v, want ErrBusy", c, err)
			}
		}
	})
}
