package mutex_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// These are the timeout of each call in retryUntilGracePeriod, the pause between calls, and the
// resulting grace period, for which the session keeps the caller's queue entry.
const (
	loopWait  = 50 * ms
	loopPause = 20 * ms
	grace     = 2*loopPause + 5*ms
)

// missDeadlines makes n calls that each time out on a held lock, with a pause between calls.
func missDeadlines(t *testing.T, do doFunc, n int, wait, pause time.Duration) {
	t.Helper()
	for i := range n {
		if i > 0 {
			time.Sleep(pause)
		}
		wantErr(t, doWithin(t, wait, do), context.DeadlineExceeded, mutex.ErrHeld)
	}
}

// retryUntilGracePeriod makes several calls that time out on a held lock: enough that the session
// keeps the caller's queue entry for the next retry.
func retryUntilGracePeriod(t *testing.T, do doFunc) {
	t.Helper()
	missDeadlines(t, do, 4, loopWait, loopPause)
}

// A caller that does not retry in a tight loop must leave no queue entry and no goroutine behind.
// synctest.Test panics if a goroutine is left.
func TestCallerThatDoesNotLoopLeavesNothingBehind(t *testing.T) {
	for name, c := range map[string]struct {
		tries       int
		wait, pause time.Duration
	}{
		"three tries":                {tries: 3, wait: time.Second, pause: 0},
		"pauses for half its wait":   {tries: 10, wait: 100 * ms, pause: 51 * ms},
		"pauses for more than 100ms": {tries: 10, wait: time.Second, pause: 101 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := memory.New(nil)
				_, err := b.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "other", TTL: time.Minute})
				wantNoErr(t, err)
				m, err := mutex.New(b, "k", nil)
				wantNoErr(t, err)
				for range 2 { // like a function whose process is frozen between its runs
					time.Sleep(2 * time.Second)
					missDeadlines(t, m.Do, c.tries, c.wait, c.pause)
					wantQueueLength(t, b, 0)
				}
			})
		})
	}
}

func TestSeparateJobRunsAreNotTreatedAsARetryLoop(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		other := newMutex(t, b, nil)
		job := newMutex(t, b, nil)
		for range 5 {
			h := mustHold(t, other)
			missDeadlines(t, job.Do, 2, loopWait, 0)
			wantQueueLength(t, b, 0)
			wantNoErr(t, h.Unlock(t.Context()))
			wantNoErr(t, doWithin(t, loopWait, job.Do))
			time.Sleep(2 * time.Second)
		}
	})
}

func TestGracePeriodEndsOnTimeoutCloseOrTryLock(t *testing.T) {
	const release = 7 * ms
	for name, end := range map[string]func(*testing.T, *mutex.Leased){
		"by itself": func(*testing.T, *mutex.Leased) { time.Sleep(grace) },
		"with Close": func(t *testing.T, m *mutex.Leased) {
			defer wantElapsed(t, time.Now(), release)
			wantNoErr(t, m.Session().Close(t.Context()))
		},
		"with TryLock": func(t *testing.T, m *mutex.Leased) {
			defer wantElapsed(t, time.Now(), release)
			wantErr(t, m.TryLock(t.Context()), mutex.ErrHeld)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				w, _ := newDoubleWithHeldKey(t)
				delayReleases(w.Double, release)
				m := newMutex(t, w, nil)
				retryUntilGracePeriod(t, m.Do)
				wantQueueLength(t, w.Inner, 1)
				end(t, m)
				wantQueueLength(t, w.Inner, 0)
				time.Sleep(time.Second)
				if got := w.Calls("release"); len(got) != 4 {
					t.Errorf("got %v; want a release of each queue entry", got)
				}
			})
		})
	}
}

func TestTryLockGetsAKeyGrantedDuringAGracePeriod(t *testing.T) {
	for name, try := range map[string]func(context.Context, *mutex.Session) error{
		"TryLock":  func(ctx context.Context, s *mutex.Session) error { return s.Mutex("k").TryLock(ctx) },
		"TryRLock": func(ctx context.Context, s *mutex.Session) error { return s.RWMutex("k").TryRLock(ctx) },
		"All": func(ctx context.Context, s *mutex.Session) error {
			_, err := s.All("j", "k").TryHold(ctx)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				w, other := newDoubleWithHeldKey(t)
				delayReleases(w.Double, 7*ms)
				s := newSession(t, w, nil)
				retryUntilGracePeriod(t, s.Mutex("k").Do)
				wantNoErr(t, other.Unlock(t.Context()))
				wantNoErr(t, try(t.Context(), s))
			})
		})
	}
}

func TestGracePeriodsDelayOtherCallersByABoundedTime(t *testing.T) {
	for processes, want := range map[int]time.Duration{1: 5 * ms, 200: grace} {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			h := mustHold(t, newMutex(t, b, nil))
			var all sync.WaitGroup
			for range processes {
				m := newMutex(t, b, nil)
				all.Go(func() { retryUntilGracePeriod(t, m.Do) })
			}
			all.Wait()
			wantNoErr(t, h.Unlock(t.Context()))
			begin := time.Now()
			mustHold(t, newMutex(t, b, nil))
			wantElapsed(t, begin, want)
		})
	}
}

func TestRetryLoopGetsAGrantThatArrivesBetweenItsCalls(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			sleep.For(ctx, loopWait+2*ms)
			return n.Inner.Acquire(ctx, l)
		})
		m := newMutex(t, n, nil)
		for range 4 {
			wantErr(t, doWithin(t, loopWait, m.Do), context.DeadlineExceeded)
			time.Sleep(loopPause)
		}
		wantNoErr(t, doWithin(t, loopWait, m.Do))
	})
}

func TestSavedQueuePositionExpiresAfterOneSecondOrOneUse(t *testing.T) {
	for name, c := range map[string]struct {
		pause time.Duration
		want  time.Duration // how long the caller waits after the first unlock
	}{
		"in time":  {pause: time.Second, want: 0},
		"too late": {pause: time.Second + ms, want: 303 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				h := mustHold(t, newMutex(t, b, nil))
				m := newMutex(t, b, nil)
				missDeadlines(t, m.Do, 1, 10*ms, 0)
				keepQueueBusy(t, b)
				time.Sleep(c.pause)

				begin := time.Now().Add(ms)
				time.AfterFunc(ms, func() { wantNoErr(t, h.Unlock(t.Context())) })
				wantNoErr(t, doWithin(t, time.Second, m.Do))
				wantElapsed(t, begin, c.want)

				synctest.Wait()
				wantNoErr(t, doWithin(t, time.Second, m.Do))
				wantElapsed(t, begin, c.want+303*ms)
			})
		})
	}
}

// A retry may reuse the ticket of a released queue entry only if it is a backend.RankTicket. A
// backend without such tickets must never see the old ticket again.
func TestRetryReusesATicketOnlyIfItIsARankTicket(t *testing.T) {
	rank := backend.RankTicket(7)
	for returned, want := range map[string]string{"7": "", rank: rank} {
		runInBubble(t, func(t *testing.T) {
			w, _ := newDoubleWithHeldKey(t)
			w.OnWait(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
				<-ctx.Done()
				return backend.Lease{Ticket: returned}, ctx.Err()
			})
			missDeadlines(t, newMutex(t, w, nil).Do, 2, 10*ms, 0)
			synctest.Wait()
			if got := w.Calls("wait")[1].Lease.Ticket; got != want {
				t.Errorf("after %q, Wait got the ticket %q; want %q", returned, got, want)
			}
			for _, c := range append(w.Calls("acquire"), w.Calls("release")...) {
				if c.Lease.Ticket != "" {
					t.Errorf("%v has a ticket", c)
				}
			}
		})
	}
}

func TestWriterThatBacksOffLetsReadersIn(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		keepHolding(t, newSession(t, b, nil).RWMutex("k").RDo, time.Minute)
		synctest.Wait()
		writer := newMutex(t, b, nil)
		reader := newSession(t, b, nil).RWMutex("k")
		for range 10 {
			wantErr(t, doWithin(t, 500*ms, writer.Do), mutex.ErrHeld)
			wantNoErr(t, doWithin(t, ms, reader.RDo))
			time.Sleep(200 * ms)
		}
	})
}
