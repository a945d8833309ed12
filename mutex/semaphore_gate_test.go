package mutex_test

import (
	"context"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// newDistantSession returns a session whose requests take a round trip of 2 ms, and their count.
func newDistantSession(t *testing.T, b backend.Backend) (*mutex.Session, *atomic.Int64) {
	requests := new(atomic.Int64)
	link := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		requests.Add(1)
		time.Sleep(ms)
		defer time.Sleep(ms)
		return c.Next(ctx)
	}})
	s := newSession(t, link(b), nil)
	t.Cleanup(func() { wantNoErr(t, s.Close(context.Background())) })
	return s, requests
}

// jobOf returns a job that takes d on average.
func jobOf(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		time.Sleep(d/2 + rand.N(d))
		return nil
	}
}

// runJobs starts a goroutine for each job, and returns how long all of them took.
func runJobs(t *testing.T, jobs int, job func(i int) error) time.Duration {
	begin := time.Now()
	var all sync.WaitGroup
	for i := range jobs {
		all.Go(func() { wantNoErr(t, job(i)) })
	}
	all.Wait()
	return time.Since(begin)
}

// Allocations stand in for processor time. Waiters that poll make it grow with the square.
func TestWorkOfABatchGrowsWithItsJobs(t *testing.T) {
	ctx := context.Background()
	job := jobOf(10 * time.Second)
	group := func(s *mutex.Session) error {
		return s.All("a", "b").Do(ctx, func(ctx context.Context, _ *mutex.Holds) error { return job(ctx) })
	}
	for name, do := range map[string]func(*mutex.Session) error{
		"one slot":  func(s *mutex.Session) error { return s.Semaphore("k", 4).Do(ctx, 1, job) },
		"two slots": func(s *mutex.Session) error { return s.Semaphore("k", 4).Do(ctx, 2, job) },
		"all slots": func(s *mutex.Session) error { return s.Semaphore("k", 2).Do(ctx, 2, job) },
		"group":     group,
	} {
		t.Run(name, func(t *testing.T) {
			allocations := func(jobs int) uint64 {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				runInBubble(t, func(t *testing.T) {
					s := newSession(t, memory.New(nil), nil)
					runJobs(t, jobs, func(int) error { return do(s) })
					wantNoErr(t, s.Close(ctx))
				})
				runtime.ReadMemStats(&after)
				return after.Mallocs - before.Mallocs
			}
			if small, large := allocations(20), allocations(200); large > 20*small {
				t.Errorf("%d allocations for 20 jobs, and %d for 200; want about ten times as many", small, large)
			}
		})
	}
}

func TestWaitersBeyondTheSlotsSendNoRequests(t *testing.T) {
	const slots = 40
	requestsOf := func(waiters int) (sent int64) {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			other, _ := newDistantSession(t, b)
			held, err := other.Semaphore("k", slots).Acquire(t.Context(), slots)
			if err != nil {
				t.Fatal(err)
			}
			s, requests := newDistantSession(t, b)
			go func() {
				time.Sleep(3 * time.Second)
				requests.Store(0)
				time.Sleep(5 * time.Second)
				sent = requests.Load()
				wantNoErr(t, held.Unlock(t.Context()))
			}()
			runJobs(t, waiters, func(int) error { return s.Semaphore("k", slots).Do(t.Context(), 1, doNothing) })
		})
		return sent
	}
	if few, many := requestsOf(slots), requestsOf(10*slots); many > few*3/2 {
		t.Errorf("%d waiters sent %d requests, and %d sent %d; want about the same", slots, few, 10*slots, many)
	}
}

func TestBatchKeepsTheSlotsBusy(t *testing.T) {
	effort.Full(t, "a batch of 1,500 jobs")
	runInBubble(t, func(t *testing.T) {
		s, _ := newDistantSession(t, memory.New(nil))
		took := runJobs(t, 1500, func(int) error { return s.Semaphore("k", 100).Do(t.Context(), 1, jobOf(100*ms)) })
		if took > 3*time.Second {
			t.Errorf("the batch took %v; want at most twice the 1.5 s of its work", took)
		}
	})
}

func TestBatchOfHeavierJobsKeepsItsPace(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, _ := newDistantSession(t, memory.New(nil))
		took := runJobs(t, 500, func(int) error { return s.Semaphore("k", 100).Do(t.Context(), 2, jobOf(100*ms)) })
		if took > 3500*ms {
			t.Errorf("the batch took %v; want about 6 ms for each job", took)
		}
	})
}

func TestBatchWithNestedCallsEnds(t *testing.T) {
	for _, processes := range []int{1, 2} {
		runInBubble(t, func(t *testing.T) {
			b, ctx := memory.New(nil), timeoutContext(t, 10*time.Second)
			var semaphores []*mutex.Semaphore
			for range processes {
				s, _ := newDistantSession(t, b)
				semaphores = append(semaphores, s.Semaphore("k", 30))
			}
			runJobs(t, 600, func(i int) error {
				time.Sleep(time.Duration(i) * time.Microsecond)
				m := semaphores[i%processes]
				return m.Do(ctx, 1, func(ctx context.Context) error {
					if err := jobOf(20 * ms)(ctx); err != nil || i%5 != 0 {
						return err
					}
					return m.Do(ctx, 1, jobOf(20*ms))
				})
			})
		})
	}
}

func TestBatchLetsOtherCallersIn(t *testing.T) {
	const unlimited = -1
	for name, c := range map[string]struct {
		ownSession bool
		batchLimit int // for errgroup's SetLimit
		weight     int
		patience   time.Duration
	}{
		"another process":            {batchLimit: unlimited, weight: 1, patience: time.Second},
		"another process, half of n": {batchLimit: unlimited, weight: 5, patience: time.Second},
		// A caller waits behind all jobs that its session has queued, so this batch needs a limit.
		"its own session": {ownSession: true, batchLimit: 10, weight: 1, patience: 500 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "another process" {
				effort.Full(t, "the other kinds of caller beside a batch")
			}
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				s, _ := newDistantSession(t, b)
				caller := s
				if !c.ownSession {
					caller, _ = newDistantSession(t, b)
				}
				var batch sync.WaitGroup
				defer batch.Wait()
				batch.Go(func() {
					var jobs errgroup.Group
					jobs.SetLimit(c.batchLimit)
					for range 1000 {
						jobs.Go(func() error { return s.Semaphore("k", 10).Do(t.Context(), 1, jobOf(20*ms)) })
					}
					wantNoErr(t, jobs.Wait())
				})
				for range 20 {
					time.Sleep(20 * ms)
					wantNoErr(t, caller.Semaphore("k", 10).Do(timeoutContext(t, c.patience), c.weight, doNothing))
				}
			})
		})
	}
}

// blockQueue takes slot 0 and the queue lock of the semaphore "k", as a process with a smaller n
// does. Other callers then get a slot only by looking for it.
func blockQueue(t *testing.T, b backend.Backend) {
	other := newSession(t, b, nil)
	t.Cleanup(func() { wantNoErr(t, other.Close(context.Background())) })
	for _, key := range []string{"k#0", "k#door"} {
		wantNoErr(t, other.Mutex(key).Lock(t.Context()))
	}
}

func TestHeavyWaitersKeepNoLightWaiterFromAFreeSlot(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		blockQueue(t, b)
		s := newSession(t, b, nil)
		defer s.Close(t.Context())
		m := s.Semaphore("k", 5)
		wantNoErr(t, newMutexForKey(t, b, "k#1").With(mutex.LockOptions{MinHold: time.Minute}).Do(t.Context(), doNothing))
		for range 10 {
			go m.Acquire(t.Context(), 4)
		}
		time.Sleep(ms)
		wantNoErr(t, m.Do(timeoutContext(t, 30*time.Second), 2, doNothing))
	})
}

func TestCallThatStartsAgainAfterALossLeavesTheGate(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s := newSession(t, n, &mutex.Options{Report: func(string, error) {}})
		defer s.Close(t.Context())
		m := s.Semaphore("k", 4)

		// Twice, a slot is lost just while the caller gives the queue lock back.
		operator, losses := newSession(t, n.Inner, nil), 0
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			if l.Key == "k#door" && losses < 2 {
				losses++
				for _, slot := range []string{"k#0", "k#1", "k#2", "k#3"} {
					if seen, _ := operator.Inspect(ctx, slot); seen.Held {
						deleteKey(t, n, slot)
					}
				}
				time.Sleep(4 * time.Second)
			}
			return n.Inner.Release(ctx, l)
		})
		wantNoErr(t, m.Do(t.Context(), 2, doNothing))
		blockQueue(t, n.Inner)
		wantNoErr(t, m.Do(timeoutContext(t, 30*time.Second), 2, doNothing))
	})
}

func TestWaitersLookInPlaceOfCallersThatGaveUpOrLostTheirSlots(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		blockQueue(t, b)
		s := newSession(t, b, &mutex.Options{Report: func(string, error) {}})
		defer s.Close(t.Context())
		m := s.Semaphore("k", 3)
		lost, err := m.With(mutex.LockOptions{MaxHold: time.Minute}).Acquire(t.Context(), 2)
		if err != nil {
			t.Fatal(err)
		}
		for range 10 {
			go m.Acquire(timeoutContext(t, 10*time.Second), 2)
		}
		time.AfterFunc(2*time.Minute, func() { wantErr(t, lost.Unlock(t.Context()), mutex.ErrLost) })
		time.Sleep(time.Second)
		ctx := timeoutContext(t, 3*time.Minute)
		runJobs(t, 10, func(int) error { return m.Do(ctx, 2, jobOf(100*ms)) })
	})
}

// The earlier calls account for all n slots, so the gate would stay shut if it still counted them.
func TestGateOpensAgainAfterCallsThatFailedOrLostTheirSlots(t *testing.T) {
	const n = 2
	for _, earlier := range []string{"failed", "lost"} {
		t.Run(earlier, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				s := newSession(t, b, &mutex.Options{Report: func(string, error) {}})
				defer s.Close(t.Context())
				m := s.Semaphore("k", n)
				if earlier == "lost" {
					wantErr(t, m.With(mutex.LockOptions{MaxHold: time.Minute}).Do(t.Context(), n, func(ctx context.Context) error {
						<-ctx.Done()
						return nil
					}), mutex.ErrLost)
				}
				blockQueue(t, b)
				lastSlot := newMutexForKey(t, b, "k#1").With(mutex.LockOptions{MinHold: 10 * time.Second})
				wantNoErr(t, lastSlot.Do(t.Context(), doNothing))
				if earlier == "failed" {
					for range n {
						wantErr(t, m.Do(timeoutContext(t, 100*ms), 1, doNothing), context.DeadlineExceeded, mutex.ErrHeld)
					}
				}
				wantNoErr(t, m.Do(timeoutContext(t, 30*time.Second), 1, doNothing))
			})
		})
	}
}

func TestWaitersAtTheGateAreInTheQueue(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		s := newSession(t, b, nil)
		m := s.Semaphore("k", 3)
		held, err := m.Acquire(t.Context(), 3)
		if err != nil {
			t.Fatal(err)
		}
		errs := make(chan error)
		for i := range 20 {
			go func() {
				_, err := m.Acquire(timeoutContext(t, time.Duration(2+i/10*60)*time.Second), 1)
				errs <- err
			}()
		}
		time.Sleep(time.Second)
		for want, viewer := range map[int]*mutex.Session{20: s, 1: newSession(t, b, nil)} {
			if seen, err := viewer.Semaphore("k", 3).Inspect(t.Context()); err != nil || seen.Waiting != want {
				t.Errorf("Inspect sees %d waiters, %v; want %d", seen.Waiting, err, want)
			}
		}
		for range 10 {
			wantErr(t, <-errs, context.DeadlineExceeded, mutex.ErrHeld)
		}
		wantNoErr(t, s.Close(t.Context()))
		for range 10 {
			wantErr(t, <-errs, mutex.ErrClosed)
		}
		wantErr(t, held.Err(), mutex.ErrLost)
	})
}

func TestWaitersAtTheGateGiveUpInAnOutage(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
			return backend.Lease{}, backend.ErrUnavailable
		})
		s := newSession(t, n, &mutex.Options{Patience: 5 * time.Second})
		defer s.Close(t.Context())
		took := runJobs(t, 50, func(int) error {
			_, err := s.Semaphore("k", 3).Acquire(t.Context(), 1)
			wantErr(t, err, backend.ErrUnavailable)
			return nil
		})
		if took > 8*time.Second {
			t.Errorf("the last waiter gave up after %v; want about 5 s", took)
		}
	})
}

func TestWaiterAtTheGateGetsItsSlotByAHandOver(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, _ := newDistantSession(t, memory.New(nil))
		took := runJobs(t, 400, func(int) error { return s.Semaphore("k", 1).Do(t.Context(), 1, jobOf(5*ms)) })
		if took > 3800*ms {
			t.Errorf("400 jobs of 5 ms took %v; want about 3 s", took)
		}
	})
}

func TestLoopWithShortDeadlinesGetsTurnsBesideItsOwnSession(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, _ := newDistantSession(t, memory.New(nil))
		m, ctx := s.Semaphore("k", 1), timeoutContext(t, 30*time.Second)
		deadlines := []time.Duration{30 * ms, time.Hour, time.Hour}
		turns := make([]int, len(deadlines))
		runJobs(t, len(deadlines), func(i int) error {
			for ctx.Err() == nil {
				wait, cancel := context.WithTimeout(ctx, deadlines[i])
				if m.Do(wait, 1, jobOf(200*ms)) == nil {
					turns[i]++
				}
				cancel()
			}
			return nil
		})
		if turns[0] < turns[1]/2 {
			t.Errorf("the workers got %v turns; want about as many for the first", turns)
		}
	})
}
