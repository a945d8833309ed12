package memory_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// startWaiters starts n waiters for the key "k", one after the other, and returns a channel of
// their grants.
func startWaiters(t *testing.T, b *memory.Backend, n int) <-chan backend.Lease {
	grants := make(chan backend.Lease, n)
	for i := range n {
		go func() {
			if got, err := b.Wait(t.Context(), newLease("k", fmt.Sprint("waiter ", i))); err == nil {
				grants <- got
			}
		}()
		synctest.Wait()
	}
	return grants
}

func TestWaitersAreServedInTheOrderInWhichTheyCame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		held := mustAcquire(t, b, newLease("k", "first"))
		grants := startWaiters(t, b, 10)
		for i := range 10 {
			time.Sleep(10 * time.Millisecond)
			if err := b.Release(t.Context(), held); err != nil {
				t.Fatalf("Release: %v", err)
			}
			released, token := time.Now(), held.Token
			// Release has already handed the key to the next waiter, so a newcomer is refused.
			if _, err := b.Acquire(t.Context(), newLease("k", "barger")); !errors.Is(err, backend.ErrHeld) {
				t.Fatalf("Acquire of a key with a queue: %v, want ErrHeld", err)
			}
			held = <-grants
			if wanted := fmt.Sprint("waiter ", i); held.Owner != wanted {
				t.Errorf("grant %d went to %s, want %s", i, held.Owner, wanted)
			}
			if !held.Start.Equal(released) || held.TTL != testTTL || held.Token <= token {
				t.Errorf("granted %+v: want all of the term from %v and a token above %d", held, released, token)
			}
		}
	})
}

func TestExpiryHandsTheKeyOnAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		mustAcquire(t, b, newLease("k", "dead"))
		start := time.Now()
		// Like the holder, the first waiter lets its lease expire.
		grants := startWaiters(t, b, 2)
		for i := range 2 {
			got := <-grants
			if passed, wanted := time.Since(start), testTTL*time.Duration(i+1); passed != wanted || got.Start != time.Now() {
				t.Errorf("grant %d after %v, from %v: want after %v, from %v", i, passed, got.Start, wanted, time.Now())
			}
		}
	})
}

func TestAWaiterWithAShortTermAfterALongHoldEndsOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		long := newLease("k", "long")
		long.TTL = backend.MaxTTL
		held := mustAcquire(t, b, long)
		grants := startWaiters(t, b, 1)
		if err := b.Release(t.Context(), held); err != nil {
			t.Fatalf("Release: %v", err)
		}
		<-grants
		time.Sleep(testTTL)
		synctest.Wait()
		if got := b.Keys(); got != 0 {
			t.Errorf("at the end of the waiter's term %d keys are kept, want none", got)
		}
	})
}

func TestACancelledWaiterLeavesTheQueueAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		held := mustAcquire(t, b, newLease("k", "first"))
		ctx, cancel := context.WithCancel(t.Context())
		left := make(chan error)
		go func() {
			_, err := b.Wait(ctx, newLease("k", "leaver"))
			left <- err
		}()
		synctest.Wait()
		grants := startWaiters(t, b, 1)

		start := time.Now()
		cancel()
		if err := <-left; !errors.Is(err, context.Canceled) || time.Since(start) != 0 {
			t.Errorf("Wait: %v after %v, want context.Canceled at once", err, time.Since(start))
		}
		if err := b.Release(t.Context(), held); err != nil {
			t.Fatalf("Release: %v", err)
		}
		if got := <-grants; got.Owner != "waiter 0" || time.Since(start) != 0 {
			t.Errorf("granted to %s after %v, want waiter 0 at once", got.Owner, time.Since(start))
		}
	})
}

// The key may be granted just as the Wait is cancelled, without the caller seeing the grant. The
// caller's mandatory Release undoes it.
func TestReleaseUndoesAGrantThatRacedWithTheCancel(t *testing.T) {
	b := memory.New(nil)
	granted := 0
	for i := range 2000 {
		first, second := newLease("k", fmt.Sprint("first ", i)), newLease("k", fmt.Sprint("second ", i))
		mustAcquire(t, b, first)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() {
			_, err := b.Wait(ctx, second)
			done <- err
		}()
		go cancel()
		if err := b.Release(t.Context(), first); err != nil {
			t.Fatalf("Release: %v", err)
		}
		if <-done == nil {
			granted++
		}
		if err := b.Release(t.Context(), second); err != nil {
			t.Fatalf("Release of what may have been granted: %v", err)
		}
		if got := b.Keys(); got != 0 {
			t.Fatalf("%d keys are kept, want none", got)
		}
	}
	t.Logf("the grant won %d times of 2000", granted)
}

func TestWaitGrantsAtLeastTheRequestedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		held := mustAcquire(t, b, newLease("k", "first"))
		w := newLease("k", "second")
		w.Token = 500
		go func() { _ = b.Release(t.Context(), held) }()
		if got, err := b.Wait(t.Context(), w); err != nil || got.Token != 500 {
			t.Errorf("granted token %d (%v), want 500", got.Token, err)
		}
	})
}
