package mutex_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func mustAcquire(t *testing.T, m *mutex.Semaphore, weight int) *mutex.Holds {
	t.Helper()
	hs, err := m.Acquire(t.Context(), weight)
	if err != nil {
		t.Fatal(err)
	}
	return keepReachable(t, hs)
}

// The context ends just as the nth slot is granted. Acquire must return all slots or an error, and
// leak no slot.
func TestSemaphoreReturnsAllItsSlotsOrAnError(t *testing.T) {
	for nth := range int32(4) {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var replies atomic.Int32
			n.OnReply(func(context.Context, backendtest.Call) error {
				if replies.Add(1) == nth+1 {
					cancel()
				}
				return nil
			})
			if hs, err := newSession(t, n, nil).Semaphore("k", 3).Acquire(ctx, 3); err == nil {
				if !slices.Equal(hs.Slots(), []int{0, 1, 2}) || hs.Err() != nil {
					t.Errorf("nil with the slots %v: %v", hs.Slots(), hs.Err())
				}
				wantNoErr(t, hs.Unlock(ctx))
			}
			synctest.Wait()
			wantKeysFree(t, n.Inner, "k#0", "k#1", "k#2", "k#door")
		})
	}
}

// watchedError calls examined whenever errors.Is or errors.As looks inside it.
type watchedError struct {
	error
	examined func()
}

func (e watchedError) Unwrap() error {
	e.examined()
	return e.error
}

// The session makes no call between the refusal of a slot and its next step. To end the context at
// each moment in between, the test cancels it when a refusal is examined for the nth time.
func TestSemaphoreReturnsTheErrorOfAContextThatEndsAfterARefusal(t *testing.T) {
	for nth, reached := int32(1), true; reached; nth++ {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			mustAcquire(t, newSession(t, n.Inner, nil).Semaphore("k", 1), 1)
			ctx, cancel := context.WithTimeout(t.Context(), ms)
			defer cancel()
			var looks atomic.Int32
			examined := func() {
				if looks.Add(1) == nth {
					cancel()
				}
			}
			n.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
				got, err := n.Inner.Acquire(ctx, want)
				if err != nil {
					err = watchedError{err, examined}
				}
				return got, err
			})
			_, err := newSession(t, n, nil).Semaphore("k", 1).Acquire(ctx, 1)
			reached = looks.Load() >= nth
			if ended := ctx.Err(); ended == nil || !errors.Is(err, ended) {
				t.Errorf("at moment %d: got %v, want the context's error (%v)", nth, err, ended)
			}
		})
	}
}

// Callers run jobs in a loop. Served in order, each would wait for 230 ms. None may wait for more
// than 1.5 s.
func TestNobodyStarvesAtABusySemaphore(t *testing.T) {
	const slots, callers, job = 30, 100, 100 * ms
	runInBubble(t, func(t *testing.T) {
		b, ctx := memory.New(nil), timeoutContext(t, 2*time.Second)
		var jobs atomic.Int32
		var all sync.WaitGroup
		for range 4 {
			pool := newSession(t, withRandomLatency(b), nil).Semaphore("k", slots)
			for range callers / 4 {
				all.Go(func() {
					time.Sleep(rand.N(job))
					for ctx.Err() == nil {
						begin := time.Now()
						hs, err := pool.Acquire(ctx, 1)
						if waited := time.Since(begin); waited > 1500*ms {
							t.Errorf("waited for %v", waited)
						}
						if err == nil {
							jobs.Add(1)
							time.Sleep(job)
							wantNoErr(t, hs.Unlock(ctx))
						}
					}
				})
			}
		}
		all.Wait()
		if got := jobs.Load(); got < 20*slots*2/3 {
			t.Errorf("%d jobs of %d that are possible", got, 20*slots)
		}
		time.Sleep(time.Minute)
	})
}

func TestConcurrentTryAcquiresSucceedWhileSlotsSuffice(t *testing.T) {
	for _, c := range []struct{ n, callers, weight, wantSuccesses int }{
		{n: 32, callers: 4, weight: 2, wantSuccesses: 4},
		{n: 8, callers: 4, weight: 2, wantSuccesses: 4},
		{n: 4, callers: 4, weight: 4, wantSuccesses: 1},
	} {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			var got atomic.Int32
			var all sync.WaitGroup
			for range c.callers {
				all.Go(func() {
					if _, err := newSession(t, withRandomLatency(b), nil).Semaphore("k", c.n).TryAcquire(t.Context(), c.weight); err == nil {
						got.Add(1)
					}
				})
			}
			all.Wait()
			if int(got.Load()) != c.wantSuccesses {
				t.Errorf("%+v: %d succeeded", c, got.Load())
			}
		})
	}
}

func TestNestedAcquireThatCannotSucceedFailsAtOnce(t *testing.T) {
	for _, c := range []struct {
		weights []int
		fails   bool
	}{
		{weights: []int{1, 3}, fails: true},
		{weights: []int{3, 1}, fails: true},
		{weights: []int{1, 1, 2}, fails: true},
		{weights: []int{1, 1, 1}, fails: false},
	} {
		runInBubble(t, func(t *testing.T) {
			s, begin := newSession(t, memory.New(nil), nil), time.Now()
			var nest func(context.Context, []int) error
			nest = func(ctx context.Context, weights []int) error {
				if len(weights) == 0 {
					return nil
				}
				return s.Semaphore("k", 3).Do(ctx, weights[0], func(ctx context.Context) error { return nest(ctx, weights[1:]) })
			}
			err := nest(t.Context(), c.weights)
			if (err != nil) != c.fails || c.fails && !strings.Contains(err.Error(), "not re-entrant") {
				t.Errorf("%v: %v", c.weights, err)
			}
			wantElapsed(t, begin, 0)
		})
	}
}

func TestBothProcessesReportASemaphoreSizeMismatch(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		var small, same, large reportLog
		writer := mustAcquire(t, newSession(t, b, &mutex.Options{Report: small.report}).Semaphore("k", 4), 4)
		time.Sleep(time.Minute)
		_, err := newSession(t, b, &mutex.Options{Report: same.report}).Semaphore("k", 4).TryAcquire(t.Context(), 1)
		wantErr(t, err, mutex.ErrHeld)
		time.Sleep(time.Minute)
		same.want(t)

		reader := mustAcquire(t, newSession(t, b, &mutex.Options{Report: large.report}).Semaphore("k", 8), 1)
		time.Sleep(3 * time.Second)
		small.want(t, "more than 4")
		large.want(t, "fewer than 8")
		wantNoErr(t, errors.Join(writer.Unlock(t.Context()), reader.Unlock(t.Context())))
		time.Sleep(3 * time.Second)
		if held, _ := backend.Resolve(b).List(t.Context(), ""); len(held) > 0 {
			t.Errorf("an unused semaphore leaves %+v", held)
		}
	})
}

// sizeLockCounter counts the reads and writes of the size locks, with which sessions publish a
// semaphore's size.
type sizeLockCounter struct {
	*memory.Backend
	reads, writes atomic.Int32
}

func (b *sizeLockCounter) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	b.reads.Add(1)
	return b.Backend.Inspect(ctx, key)
}

func (b *sizeLockCounter) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if strings.Contains(want.Key, "#n") {
		b.writes.Add(1)
	}
	return b.Backend.Acquire(ctx, want)
}

func TestBriefSemaphoreUseCostsOneSizeLockRead(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := &sizeLockCounter{Backend: memory.New(nil)}
		wantNoErr(t, newSession(t, b, nil).Semaphore("k", 3).Do(t.Context(), 1, func(context.Context) error { time.Sleep(900 * ms); return nil }))
		if time.Sleep(time.Minute); b.reads.Load() != 1 || b.writes.Load() != 0 {
			t.Errorf("%d reads and %d writes of the size locks, want 1 and 0", b.reads.Load(), b.writes.Load())
		}
	})
}

// Sessions publish a semaphore's size on two locks. A session that uses the semaphore only
// briefly does not read the second size lock if the first is free. So when the first size lock becomes
// free, the session that holds the second size lock must move to the first.
func TestBriefSemaphoreUseNoticesASizeMismatch(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, quiet := memory.New(nil), &mutex.Options{Report: func(string, error) {}}
		first := mustAcquire(t, newSession(t, b, quiet).Semaphore("k", 4), 1)
		time.Sleep(3 * time.Second)
		mustAcquire(t, newSession(t, b, quiet).Semaphore("k", 8), 1)
		time.Sleep(3 * time.Second)
		wantNoErr(t, first.Unlock(t.Context()))
		time.Sleep(5 * time.Second)
		var told reportLog
		wantNoErr(t, newSession(t, b, &mutex.Options{Report: told.report}).Semaphore("k", 4).Do(t.Context(), 1, doNothing))
		time.Sleep(10 * ms)
		told.want(t, "more than 4")
		wantKeysFree(t, b, "k#n2")
	})
}

func TestLargerSemaphoreGetsSlotsWhileASmallerHasTheQueueLock(t *testing.T) {
	for weight := 1; weight <= 2; weight++ {
		runInBubble(t, func(t *testing.T) {
			b, quiet := memory.New(nil), &mutex.Options{Report: func(string, error) {}}
			old, fresh := newSession(t, b, quiet).Semaphore("k", 2), newSession(t, b, quiet).Semaphore("k", 4)
			mustAcquire(t, old, 2)
			further := mustAcquire(t, fresh, 2)
			go old.Acquire(t.Context(), 1)
			time.Sleep(time.Second)
			time.AfterFunc(5*time.Second, func() { wantNoErr(t, further.Unlock(t.Context())) })
			_, err := fresh.Acquire(timeoutContext(t, 10*time.Second), weight)
			wantNoErr(t, err)
		})
	}
}

func TestLargerSemaphoreFindsScatteredSlots(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, quiet := memory.New(nil), &mutex.Options{Report: func(string, error) {}}
		old := newSession(t, b, quiet)
		_, err := old.All(slices.Delete(manyKeys(39), 20, 21)...).Hold(t.Context())
		wantNoErr(t, err)
		go old.Semaphore("k", 20).Acquire(t.Context(), 1)
		time.Sleep(100 * ms)
		hs, err := newSession(t, b, quiet).Semaphore("k", 40).Acquire(timeoutContext(t, 3*time.Second), 2)
		if err != nil || !slices.Equal(hs.Slots(), []int{20, 39}) {
			t.Error(err)
		}
	})
}

func TestEachNewSemaphoreSizeMismatchIsReported(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		var told reportLog
		mustAcquire(t, newSession(t, b, &mutex.Options{Report: told.report}).Semaphore("k", 4), 1)
		for range 2 {
			other := newSession(t, b, &mutex.Options{Report: func(string, error) {}})
			mustAcquire(t, other.Semaphore("k", 8), 1)
			time.Sleep(5 * time.Second)
			told.want(t, "more than 4")
			wantNoErr(t, other.Close(t.Context()))
			time.Sleep(5 * time.Second)
		}
	})
}

func TestSemaphoreWithTheLongestKeyCanWait(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		pool := newSession(t, memory.New(nil), nil).Semaphore(strings.Repeat("k", backend.MaxKey-len("#1")), 2)
		hs := mustAcquire(t, pool, 2)
		time.AfterFunc(5*time.Second, func() { wantNoErr(t, hs.Unlock(t.Context())) })
		mustAcquire(t, pool, 1)
	})
}

// The semaphore has more slots than a waiter can queue for at once. The waiter must still find the
// only slot that becomes free.
func TestWaiterFindsAnySlotOfALargeSemaphore(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		last := mustHold(t, newMutexForKey(t, b, "k#599"))
		_, err := newSession(t, b, nil).All(manyKeys(599)...).Hold(t.Context())
		wantNoErr(t, err)
		time.AfterFunc(1500*ms, func() { wantNoErr(t, last.Unlock(t.Context())) })
		hs, err := newSession(t, b, nil).Semaphore("k", 600).Acquire(timeoutContext(t, 3*time.Second), 1)
		if err != nil || !slices.Equal(hs.Slots(), []int{599}) {
			t.Error(err)
		}
	})
}

func TestSemaphoreOutageIsNotErrHeld(t *testing.T) {
	for weight := 1; weight <= 3; weight++ {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnRequest(func(_ context.Context, c backendtest.Call) error {
				if c.Lease.Key == "k#door" {
					return nil
				}
				return unavailableError(backend.Error{Unsent: true})
			})
			_, err := newSession(t, n, nil).Semaphore("k", 3).Acquire(timeoutContext(t, 2*time.Second), weight)
			wantErr(t, err, context.DeadlineExceeded, backend.ErrUnavailable)
			if errors.Is(err, mutex.ErrHeld) {
				t.Error(err)
			}
		})
	}
}

// countingObserver is a memory backend that counts the events that it observes.
type countingObserver struct {
	*memory.Backend
	calls, waiting, held, failed atomic.Int32
}

func (c *countingObserver) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	switch e.Op {
	case mutex.OpAcquired:
		c.held.Add(1)
	case mutex.OpEnded:
		c.held.Add(-1)
	case mutex.OpLock:
		c.calls.Add(1)
		c.waiting.Add(1)
		return ctx, func(err error) {
			if c.waiting.Add(-1); err != nil {
				c.failed.Add(1)
			}
		}
	}
	return ctx, nil
}

func TestSemaphoreCountsCallersAndSlots(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := &countingObserver{Backend: memory.New(nil)}
		pool := newSession(t, b, nil).Semaphore("k", 10)
		first := mustAcquire(t, pool, 10)
		var all sync.WaitGroup
		for _, m := range []*mutex.Semaphore{pool, pool, newSession(t, b, nil).Semaphore("k", 10)} {
			all.Go(func() { wantNoErr(t, m.Do(t.Context(), 1, doNothing)) })
			time.Sleep(time.Second)
		}
		seen, err := pool.Inspect(t.Context())
		if err != nil || len(seen.Held) != 10 || seen.Waiting != 3 || seen.Held[7].Token != first.Token("k#7") {
			t.Errorf("Inspect = %+v, %v; want 10 slots and 3 waiters", seen, err)
		}
		if b.held.Load() != 10 || b.waiting.Load() != 3 {
			t.Errorf("the observer counts %d held and %d waiting; want 10 and 3", b.held.Load(), b.waiting.Load())
		}
		wantNoErr(t, first.Unlock(t.Context()))
		all.Wait()
		if b.calls.Load() != 4 || b.failed.Load() != 0 || b.held.Load() != 0 {
			t.Errorf("%d calls, %d failed, %d held; want 4, 0, 0", b.calls.Load(), b.failed.Load(), b.held.Load())
		}
	})
}
