package mutex_test

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

func useNoKeys(context.Context, *mutex.Holds) error { return nil }

// startTransfers starts n groups, each of an account and the key "treasury". The returned function
// waits for them, and returns their errors.
func startTransfers(ctx context.Context, s *mutex.Session, n int, f func(context.Context, *mutex.Holds) error) (wait func() []error) {
	var all sync.WaitGroup
	errs := make([]error, n)
	for i := range n {
		all.Go(func() { errs[i] = s.All(fmt.Sprint("account/", i), "treasury").Do(ctx, f) })
		time.Sleep(time.Microsecond)
	}
	return func() []error { all.Wait(); return errs }
}

func TestLargeBatchOfGroupsKeepsFewKeys(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		r := newEventRecorder(memory.New(nil))
		s := newSession(t, r, nil)
		wantNoErr(t, s.Mutex("treasury").Lock(t.Context()))
		wait := startTransfers(t.Context(), s, 1000, func(ctx context.Context, _ *mutex.Holds) error {
			time.Sleep(20 * ms)
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.held < 2 || r.held > 100 {
				return fmt.Errorf("the observer knows of %d holds; want 2 to 100", r.held)
			}
			return ctx.Err()
		})
		time.Sleep(10 * time.Second)
		if got := len(r.Calls(backendtest.Renew)); got > 400 {
			t.Errorf("got %d renewals in ten seconds; want those of at most 100 keys", got)
		}
		wantNoErr(t, s.Mutex("treasury").Unlock(t.Context()))
		wantNoErr(t, cmp.Or(wait()...))
	})
}

func TestSingleGroupInALongQueueKeepsItsKeysAndItsPlace(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		s := newSession(t, b, nil)
		var all sync.WaitGroup
		defer all.Wait()
		for i := range 100 {
			all.Go(func() {
				keys := []string{"z"}
				if i == 50 {
					keys = []string{"a", "z"}
				}
				wantNoErr(t, s.All(keys...).Do(t.Context(), func(context.Context, *mutex.Holds) error {
					time.Sleep(time.Second)
					return nil
				}))
			})
			time.Sleep(time.Microsecond)
		}
		time.Sleep(50 * time.Second)
		wantErr(t, newMutexForKey(t, b, "a").TryLock(t.Context()), mutex.ErrHeld)
		time.Sleep(2 * time.Second)
		wantKeysFree(t, b, "a")
	})
}

// Each worker begins its next transfer at once, and waits for at most two rounds of the queue.
func TestGroupsPassTheLanesInOrder(t *testing.T) {
	for _, workers := range []int{50, 300} {
		t.Run(fmt.Sprint(workers, " workers"), func(t *testing.T) {
			if workers > 50 {
				effort.Full(t, "the longer queue")
			}
			runInBubble(t, func(t *testing.T) {
				const work = 5 * ms
				s := newSession(t, memory.New(nil), nil)
				var all sync.WaitGroup
				for w := range workers {
					all.Go(func() {
						for i := range 10 {
							ctx := timeoutContext(t, 2*time.Duration(workers)*work)
							wantNoErr(t, s.All(fmt.Sprint("account/", w, "/", i), "treasury").Do(ctx, func(context.Context, *mutex.Holds) error {
								time.Sleep(work)
								return nil
							}))
						}
					})
				}
				all.Wait()
			})
		})
	}
}

// Another process takes the accounts that the groups have given back.
func TestGroupWhoseEarlierKeyIsTakenDoesNotBlockItsLane(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		s, rival := newSession(t, b, nil), newSession(t, b, nil)
		treasury := mustHold(t, s.Mutex("treasury"))
		wait, done := startTransfers(t.Context(), s, 400, useNoKeys), make(chan error)
		go func() { done <- s.All("free", "treasury").Do(timeoutContext(t, time.Minute), useNoKeys) }()
		for i := range 400 {
			_ = rival.Mutex(fmt.Sprint("account/", i)).TryLock(t.Context()) // the groups at the front keep theirs
		}
		wantNoErr(t, treasury.Unlock(t.Context()))
		wantNoErr(t, <-done)
		wantNoErr(t, rival.Close(t.Context()))
		wantNoErr(t, cmp.Or(wait()...))
	})
}

func TestGroupsThatWaitForALaneEndAsOtherWaitersDo(t *testing.T) {
	for name, c := range map[string]struct {
		deadline time.Duration
		end      func(*mutex.Session, *backendtest.Double)
		want     []error
	}{
		"deadline": {time.Minute, func(*mutex.Session, *backendtest.Double) {}, []error{context.DeadlineExceeded, mutex.ErrHeld}},
		"Close":    {0, func(s *mutex.Session, _ *backendtest.Double) { _ = s.Close(context.Background()) }, []error{mutex.ErrClosed}},
		"outage":   {0, func(_ *mutex.Session, n *backendtest.Double) { n.OnAcquire(silentAcquire) }, []error{backend.ErrUnavailable}},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n, ctx, began := newDouble(), t.Context(), time.Now()
				if c.deadline > 0 {
					ctx = timeoutContext(t, c.deadline)
				}
				mustHold(t, newMutexForKey(t, n.Inner, "treasury"))
				s := newSession(t, n, nil)
				wait := startTransfers(ctx, s, 1000, useNoKeys)
				c.end(s, n)
				for _, err := range wait() {
					wantErr(t, err, c.want...)
				}
				if took := time.Since(began); took > time.Minute {
					t.Errorf("the calls took %v; want at most a minute", took)
				}
			})
		})
	}
}
