package mutex_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func wantMention(t *testing.T, err error, words string, want bool) {
	t.Helper()
	if got := strings.Contains(fmt.Sprint(err), words); got != want {
		t.Errorf("the error %q mentions %q: %v; want %v", err, words, got, want)
	}
}

func TestTimedOutLockSaysWhetherItsOwnSessionIsTheHolder(t *testing.T) {
	type call func(context.Context, *mutex.Session) error
	write := func(ctx context.Context, s *mutex.Session) error { return s.Mutex("k").Lock(ctx) }
	read := func(ctx context.Context, s *mutex.Session) error { return s.RWMutex("k").RLock(ctx) }
	group := func(ctx context.Context, s *mutex.Session) error {
		_, err := s.All("k", "l").Hold(ctx)
		return err
	}
	slots := func(weight, n int) call {
		return func(ctx context.Context, s *mutex.Session) error {
			_, err := s.Semaphore("k", n).Acquire(ctx, weight)
			return err
		}
	}
	for name, c := range map[string]struct{ hold, wait call }{
		"writers":                {write, write},
		"writer behind a reader": {read, write},
		"reader behind a writer": {write, read},
		"group":                  {write, group},
		"semaphore":              {slots(2, 2), slots(1, 2)},
		"large semaphore":        {slots(100, 100), slots(1, 100)},
	} {
		for _, own := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, own %v", name, own), func(t *testing.T) {
				runInBubble(t, func(t *testing.T) {
					b := memory.New(nil)
					s := newSession(t, b, nil)
					defer s.Close(t.Context())
					wantNoErr(t, c.hold(t.Context(), s))
					if !own {
						s = newSession(t, b, nil)
						defer s.Close(t.Context())
					}
					// The second waiter gives up behind the first, which is no holder.
					errs := make(chan error)
					for _, d := range []time.Duration{2500 * ms, 1500 * ms} {
						ctx, cancel := context.WithTimeout(t.Context(), d)
						defer cancel()
						go func() { errs <- c.wait(ctx, s) }()
						time.Sleep(100 * ms)
					}
					for range 2 {
						err := <-errs
						wantErr(t, err, mutex.ErrHeld, context.DeadlineExceeded)
						wantMention(t, err, "this session", own)
					}
				})
			})
		}
	}
}

// The session holds the lock when the caller gives up, but only since the middle of its wait.
func TestTimedOutLockDoesNotBlameAHoldThatBeganDuringItsWait(t *testing.T) {
	type take func(context.Context, *mutex.Session) (unlocker, error)
	write := func(ctx context.Context, s *mutex.Session) (unlocker, error) { return s.Mutex("k").Hold(ctx) }
	read := func(ctx context.Context, s *mutex.Session) (unlocker, error) { return s.RWMutex("k").RHold(ctx) }
	group := func(ctx context.Context, s *mutex.Session) (unlocker, error) { return s.All("k", "l").Hold(ctx) }
	slot := func(ctx context.Context, s *mutex.Session) (unlocker, error) {
		return s.Semaphore("k", 1).Acquire(ctx, 1)
	}
	for name, c := range map[string]struct{ first, second, wait take }{
		"writers":                {write, write, write},
		"writer behind a reader": {write, read, write},
		"reader behind a writer": {write, write, read},
		"group":                  {group, group, group},
		"semaphore":              {slot, slot, slot},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				s := newSession(t, memory.New(nil), nil)
				defer s.Close(t.Context())
				first, err := c.first(t.Context(), s)
				if err != nil {
					t.Fatal(err)
				}
				time.AfterFunc(2*time.Second, func() { wantNoErr(t, first.Unlock(t.Context())) })
				go c.second(t.Context(), s)
				time.Sleep(time.Second)
				_, err = c.wait(timeoutContext(t, 2*time.Second), s)
				wantErr(t, err, mutex.ErrHeld)
				wantMention(t, err, "this session", false)
			})
		})
	}
}

func TestTimedOutGroupDoesNotBlameAHoldThatBeganWhileItWaitedForAnotherKey(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		s := newSession(t, b, nil)
		defer s.Close(t.Context())
		other := mustHold(t, newMutexForKey(t, b, "a"))
		time.AfterFunc(time.Second, func() {
			wantNoErr(t, s.Mutex("b").Lock(t.Context()))
			wantNoErr(t, other.Unlock(t.Context()))
		})
		_, err := s.All("a", "b").Hold(timeoutContext(t, 2*time.Second))
		wantErr(t, err, mutex.ErrHeld)
		wantMention(t, err, "this session", false)
	})
}

func TestTimedOutLockDoesNotBlameAHoldWhoseUnlockIsRunning(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		delayReleases(n, 3*time.Second)
		wantNoErr(t, m.Lock(t.Context()))
		unlocked := make(chan error)
		go func() { unlocked <- m.Unlock(t.Context()) }()
		time.Sleep(ms)
		err := m.Lock(timeoutContext(t, 100*ms))
		wantErr(t, err, context.DeadlineExceeded)
		wantMention(t, err, "this session", false)
		wantNoErr(t, <-unlocked)
	})
}

// A call for several locks has the first ones while it waits for the others, but is no holder.
func TestTimedOutLockDoesNotBlameACallThatStillCollectsItsLocks(t *testing.T) {
	for name, take := range map[string]func(ctx context.Context, s *mutex.Session, count int) (*mutex.Holds, error){
		"group": func(ctx context.Context, s *mutex.Session, count int) (*mutex.Holds, error) {
			return s.All([]string{"b", "a"}[:count]...).Hold(ctx)
		},
		"semaphore": func(ctx context.Context, s *mutex.Session, count int) (*mutex.Holds, error) {
			return s.Semaphore("k", 2).Acquire(ctx, count)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				s, other := newSession(t, b, nil), newSession(t, b, nil)
				defer s.Close(t.Context())
				held, err := take(t.Context(), other, 1)
				wantNoErr(t, err)
				defer held.Unlock(t.Context())
				go take(t.Context(), s, 2)
				time.Sleep(time.Second)

				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err = take(ctx, s, 2)
				wantErr(t, err, mutex.ErrHeld)
				wantMention(t, err, "this session", false)
			})
		})
	}
}

func TestMinHoldWithoutAUnitIsReportedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		session, lock time.Duration
		want          int
	}{
		"of the session": {session: 3600, want: 1},
		"of a lock":      {lock: 3600, want: 1},
		"a millisecond":  {lock: ms},
		"none":           {},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				reports := 0
				s := newSession(t, memory.New(nil), &mutex.Options{MinHold: c.session, Report: func(_ string, err error) {
					reports++
					wantMention(t, err, "MinHold is only 3.6µs", true)
				}})
				defer s.Close(t.Context())
				for _, key := range []string{"a", "b"} {
					wantNoErr(t, s.Mutex(key).With(mutex.LockOptions{MinHold: c.lock}).Lock(t.Context()))
				}
				if reports != c.want {
					t.Errorf("%d reports; want %d", reports, c.want)
				}
			})
		})
	}
}

func TestMinHoldBeyondTheLongestParkIsReportedOnce(t *testing.T) {
	const tooLong = backend.MaxPark + ms
	for name, c := range map[string]struct {
		session time.Duration
		locks   []time.Duration
		want    int
	}{
		"of the session":           {session: tooLong, locks: []time.Duration{0, 0}, want: 1},
		"of a lock":                {locks: []time.Duration{tooLong, tooLong}, want: 1},
		"after one without a unit": {locks: []time.Duration{3600, tooLong}, want: 1},
		"the longest park":         {locks: []time.Duration{backend.MaxPark}},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				reports := 0
				s := newSession(t, memory.New(nil), &mutex.Options{MinHold: c.session, Report: func(_ string, err error) {
					if strings.Contains(err.Error(), "MinHold is above 31 days") {
						reports++
					}
				}})
				defer s.Close(t.Context())
				for i, minHold := range c.locks {
					wantNoErr(t, s.Mutex(fmt.Sprint(i)).With(mutex.LockOptions{MinHold: minHold}).Lock(t.Context()))
				}
				if reports != c.want {
					t.Errorf("got %d reports, want %d", reports, c.want)
				}
			})
		})
	}
}

func TestTimeOutNamesAPatienceBelowASecond(t *testing.T) {
	for patience, named := range map[time.Duration]bool{30: true, 999 * ms: true, time.Second: false} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnAcquire(silentAcquire)
			err := newMutex(t, n, &mutex.Options{Patience: patience}).Lock(t.Context())
			wantErr(t, err, backend.ErrUnavailable)
			wantMention(t, err, fmt.Sprint("Patience is only ", patience), named)
		})
	}
}

func TestErrorOfALongTTLNamesMaxTTL(t *testing.T) {
	_, err := mutex.NewSession(limitedTTLDouble{newDouble()}, &mutex.Options{TTL: time.Minute})
	wantMention(t, err, "MaxTTL", true)
}
