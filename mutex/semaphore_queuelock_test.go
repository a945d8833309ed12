package mutex_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func semaphoreDoFunc(m *mutex.Semaphore, weight int) doFunc {
	return func(ctx context.Context, f func(context.Context) error) error { return m.Do(ctx, weight, f) }
}

// retryUntilTestEnds repeats a call with a deadline until the test ends.
func retryUntilTestEnds(t *testing.T, do doFunc, deadline, pause time.Duration) {
	var loop sync.WaitGroup
	t.Cleanup(func() {
		loop.Wait()
		time.Sleep(time.Second) // let the background work of the last call end
	})
	loop.Go(func() {
		for sleep.For(t.Context(), pause) {
			_ = doWithin(t, deadline, do)
		}
	})
}

func TestImpatientProcessesWaitForTheQueueLock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		const slots, processes = 4, 5
		b := memory.New(nil)
		m := newSession(t, b, nil).Semaphore("k", slots)
		keepHolding(t, semaphoreDoFunc(m, slots), time.Minute)
		for range processes {
			retryUntilTestEnds(t, semaphoreDoFunc(newSession(t, b, nil).Semaphore("k", slots), 1), time.Second, ms)
			time.Sleep(37 * ms)
		}
		time.Sleep(7500 * ms)
		seen, err := m.Inspect(t.Context())
		wantNoErr(t, err)
		if seen.Waiting != processes || seen.Held[0].Waiting != 1 {
			t.Errorf("%d wait, and %d in a slot's queue; want %d and 1", seen.Waiting, seen.Held[0].Waiting, processes)
		}
	})
}

// A caller's retries time out before the store answers, and each grant is released before its next
// retry. Such a caller must not keep the semaphore's queue lock and block others.
func TestCallerThatCannotGetASlotGivesUpTheQueueLock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		w := backendtest.Waiting{Double: newDouble()}
		w.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			sleep.For(ctx, 10*ms)
			return w.Inner.Acquire(ctx, l)
		})
		heavy := newSession(t, w.Inner, nil).Semaphore("k", 2)
		all, err := heavy.Acquire(t.Context(), 2)
		wantNoErr(t, err)
		light := semaphoreDoFunc(newSession(t, w, nil).Semaphore("k", 2), 1)
		for range 2 {
			wantErr(t, doWithin(t, 300*ms, light), context.DeadlineExceeded, mutex.ErrHeld)
		}
		retryUntilTestEnds(t, light, ms, 100*ms)
		wantNoErr(t, all.Unlock(t.Context()))
		wantNoErr(t, doWithin(t, time.Second, semaphoreDoFunc(heavy, 2)))
	})
}
