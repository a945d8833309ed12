package mutex_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func TestUnlockWaitsForARenewalInFlightAndStopsRenewing(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		var returned time.Time
		n.OnRenew(func(ctx context.Context, l backend.Lease) error {
			<-ctx.Done() // the reply is held back
			time.Sleep(50 * ms)
			n.Inner.Renew(t.Context(), l)
			returned = time.Now()
			return ctx.Err()
		})
		h, begin := mustHold(t, newMutex(t, n, nil)), time.Now()
		time.Sleep(4 * time.Second)
		if err := h.Unlock(cancelledContext(t)); err != nil {
			t.Error(err)
		}
		wantElapsed(t, begin, 4*time.Second+50*ms)
		got := n.Calls()
		if last := got[len(got)-1]; last.Verb != "release" || last.At.Before(returned) {
			t.Errorf("%s at %v; want the release, after %v", last.Verb, last.At, returned)
		}
		wantKeyFree(t, n.Inner)
		time.Sleep(time.Minute)
		if after := n.Calls(); len(after) != len(got) {
			t.Errorf("sent after Unlock: %v", after[len(got):])
		}
	})
}

// A renewal that succeeds after Unlock began does not revive the hold.
func TestStaleRenewalChangesNothing(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRenew(func(ctx context.Context, l backend.Lease) error {
			<-ctx.Done()
			return n.Inner.Renew(t.Context(), l)
		})
		h := mustHold(t, newMutex(t, n, nil))
		time.Sleep(4 * time.Second)
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		if h.Until().After(time.Now()) {
			t.Error("still valid after Unlock")
		}
		if got := n.Calls("release"); !got[0].Lease.Start.Equal(n.Calls("acquire")[0].At) {
			t.Errorf("released with Start %v; want that of the last renewal that counted", got[0].Lease.Start)
		}
	})
}

func TestUnlockWorksWithACancelledContext(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			select {
			case <-time.After(900 * ms):
				return n.Inner.Release(ctx, l)
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		m := newMutex(t, n, nil)
		if err := m.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := m.Unlock(cancelledContext(t)); err != nil {
			t.Error(err)
		}
		wantKeyFree(t, n.Inner)
	})
}

func TestUnlockWaitsUntilTheLaterOfContextAndASecond(t *testing.T) {
	for _, c := range []struct {
		name         string
		heldFor, ctx time.Duration // ctx is the time after which Unlock's context ends
		want         time.Duration
		isDeadline   bool
	}{
		{name: "dead context", heldFor: 0, ctx: 0, want: time.Second, isDeadline: true},
		{name: "short context", heldFor: 0, ctx: 300 * ms, want: time.Second, isDeadline: true},
		{name: "long context", heldFor: 0, ctx: 4 * time.Second, want: 4 * time.Second, isDeadline: true},
		{name: "never past validity", heldFor: 0, ctx: time.Minute, want: defaultValidity, isDeadline: false},
		{name: "nor with a dead context", heldFor: defaultValidity - 500*ms, ctx: 0, want: 500 * ms, isDeadline: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnRelease(neverAnswer)
				h := mustHold(t, newMutex(t, n, &mutex.Options{RenewEvery: -1}))
				time.Sleep(c.heldFor)
				begin := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), c.ctx)
				defer cancel()
				err := h.Unlock(ctx)
				wantElapsed(t, begin, c.want)
				if err == nil || errors.Is(err, mutex.ErrLost) || errors.Is(err, context.DeadlineExceeded) != c.isDeadline {
					t.Errorf("Unlock = %v; want an unknown outcome, which is the end of ctx: %v", err, c.isDeadline)
				}
			})
		})
	}
}

func TestRepeatedUnlockDoesNotTouchTheNextHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			n.Inner.Release(ctx, l)
			return errLinkDown // the reply is lost
		})
		m := newMutex(t, n, nil)
		old := mustHold(t, m)
		wantErr(t, old.Unlock(t.Context()), errLinkDown)
		n.OnRelease(nil)
		next := mustHold(t, m)
		// The repeated Unlock must succeed, although the key has a new holder. The old lease has
		// not expired, so it was not lost: the first Unlock must have freed the key.
		if err := old.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
		if err := next.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestFailedUnlockCanBeRepeated(t *testing.T) {
	for _, applied := range []bool{false, true} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnRelease(func(ctx context.Context, l backend.Lease) error {
				if applied {
					n.Inner.Release(ctx, l)
				}
				return errLinkDown
			})
			m := newMutex(t, n, nil)
			if err := m.Lock(t.Context()); err != nil {
				t.Fatal(err)
			}
			for range 3 {
				wantErr(t, m.Unlock(t.Context()), errLinkDown)
			}
			n.OnRelease(nil)
			if err := m.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
			wantErr(t, m.Unlock(t.Context()), mutex.ErrNotLocked)
			wantKeyFree(t, n.Inner)
		})
	}
}

func TestStaleHandleDoesNotReleaseTheNewHolder(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		stale := mustHold(t, newMutex(t, b, &mutex.Options{RenewEvery: -1}))
		time.Sleep(20 * time.Second)
		next := mustHold(t, newMutex(t, b, nil))
		wantErr(t, stale.Unlock(t.Context()), mutex.ErrLost)
		synctest.Wait()
		wantErr(t, newMutex(t, b, nil).TryLock(t.Context()), mutex.ErrHeld)
		if err := next.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestManyUnlocksOfOneHoldSendOneRelease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		delayReleases(n, 100*ms)
		h := mustHold(t, newMutex(t, n, nil))
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				begin := time.Now()
				if err := h.Unlock(t.Context()); err != nil {
					t.Error(err)
				}
				wantElapsed(t, begin, 100*ms)
			})
		}
		wg.Wait()
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		if got := len(n.Calls("release")); got != 1 {
			t.Errorf("%d releases; want 1", got)
		}
	})
}

func TestOnlyOneOfManyConcurrentUnlocksSucceeds(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		delayReleases(n, 100*ms)
		m := newMutex(t, n, nil)
		if err := m.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		results := make(chan error, 50)
		for range 50 {
			wg.Go(func() { results <- m.Unlock(t.Context()) })
		}
		wg.Wait()
		close(results)
		good := 0
		for err := range results {
			if err == nil {
				good++
			} else {
				wantErr(t, err, mutex.ErrNotLocked)
			}
		}
		if good != 1 {
			t.Errorf("%d succeeded; want 1", good)
		}
	})
}

// The first Unlock fails with an unknown outcome. If Unlock is repeated after the lease has
// expired, it must return the definite answer ErrLost.
func TestUnlockRetriedAfterTheLeaseExpiredReturnsErrLost(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(neverAnswer)
		h := mustHold(t, newMutex(t, n, nil))
		wantErr(t, h.Unlock(cancelledContext(t)), context.Canceled)
		time.Sleep(time.Minute)
		n.OnRelease(nil)
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
	})
}
