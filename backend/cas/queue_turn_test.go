package cas_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// turnCheckAge is the age at which a turn is checked on a store without latency.
const turnCheckAge = 110*ms + fineClockResolution + time.Microsecond

// addWaiterThatHasLeft leaves the queue stub with the number of an entry that is gone.
func (s heldKeyFixture) addWaiterThatHasLeft() {
	c := s.newClient()
	addDeadWaiter(s.T, c, "gone")
	wantErrorIs(s.T, "Release", c.Release(s.Context(), newLease("k", "gone", time.Minute)), nil)
}

// releaseCutShort releases the key with a context that ends before the turn is confirmed.
func (s heldKeyFixture) releaseCutShort() {
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	s.holder.intercept(cas.QueueKey("k"), "get", 0, func(context.Context, request) error {
		cancel()
		return ctx.Err()
	})
	wantErrorIs(s.T, "Release", s.holder.Release(ctx, s.held), nil)
}

func TestTurnOfAWaiterThatHasLeftIsPassedOn(t *testing.T) {
	runWithHeldKey(t, "by a try, which takes the key", func(s heldKeyFixture) {
		s.addWaiterThatHasLeft()
		s.releaseCutShort()
		time.Sleep(turnCheckAge)
		mustAcquire(s.T, s.newClient(), newLease("k", "try", time.Second))
	})
	runWithHeldKey(t, "by a try, which overtakes no waiter", func(s heldKeyFixture) {
		s.addWaiterThatHasLeft()
		next := s.startWaiter("next")
		time.Sleep(100 * ms)
		s.releaseCutShort()
		time.Sleep(turnCheckAge)
		wantRefused(s.T, s.newClient(), "k")
		wantServed(s.T, next, 0)
	})
	runWithHeldKey(t, "by a waiter that was asleep", func(s heldKeyFixture) {
		s.addWaiterThatHasLeft()
		next := s.startWaiter("next")
		time.Sleep(100 * ms)
		s.releaseCutShort()
		wantServed(s.T, next, time.Second)
	})
	runWithHeldKey(t, "in spite of a conflict", func(s heldKeyFixture) {
		s.addWaiterThatHasLeft()
		s.releaseCutShort()
		time.Sleep(turnCheckAge)
		c := s.newClient()
		injectConflicts(c, 1)
		mustAcquire(s.T, c, newLease("k", "try", time.Second))
	})
	runWithHeldKey(t, "by a client that has had one slow write", func(s heldKeyFixture) {
		c := s.newClient()
		for _, took := range []time.Duration{ms, 500 * ms} {
			key := took.String()
			c.intercept(key, "swap", 0, func(_ context.Context, r request) error { time.Sleep(took); r.apply(); return nil })
			mustAcquire(s.T, c, newLease(key, "a", time.Minute))
		}
		s.addWaiterThatHasLeft()
		s.releaseCutShort()
		time.Sleep(turnCheckAge + 4*ms)
		mustAcquire(s.T, c, newLease("k", "try", time.Second))
	})
	runWithHeldKey(t, "by a waiter whose first check fails", func(s heldKeyFixture) {
		s.addWaiterThatHasLeft()
		s.releaseCutShort()
		c := s.newClient()
		next := startWait(s.Context(), c, "next")
		time.Sleep(100 * ms)
		c.intercept(cas.QueueKey("k"), "get", 0, failingRoute)
		wantServed(s.T, next, 100*ms)
	})
	for _, tick := range []time.Duration{0, fineClockResolution, time.Second} {
		runInBubble(t, fmt.Sprint("by a waiter that comes at once,tick=", tick), func(t *testing.T) {
			s := heldKeyFixture{T: t, fakeServer: newFakeServer(tick)}
			s.holder = s.newClient()
			s.held = mustAcquire(t, s.holder, newLease("k", "holder", time.Hour))
			s.addWaiterThatHasLeft()
			s.releaseCutShort()
			wantServed(t, s.startWaiter("next"), turnCheckAge)
		})
	}
}

func TestTurnCheckIsRare(t *testing.T) {
	runWithHeldKey(t, "a young turn is not checked", func(s heldKeyFixture) {
		s.addDeadWaiters("dead", 1)
		s.releaseHolder()
		time.Sleep(99 * ms)
		c := s.newClient()
		if n := c.countRequests(func() { wantRefused(s.T, c, "k") }); n != 1 {
			s.Errorf("got %d requests, want one read", n)
		}
	})
	runWithHeldKey(t, "a slow store has time for a hand-over", func(s heldKeyFixture) {
		s.addDeadWaiters("dead", 1)
		s.releaseHolder()
		time.Sleep(400 * ms)
		c := s.newClient()
		c.setRoute(func(_ context.Context, r request) error { time.Sleep(100 * ms); r.apply(); return nil })
		if n := c.countRequests(func() { wantRefused(s.T, c, "k") }); n != 1 {
			s.Errorf("got %d requests, want one read", n)
		}
	})
	runWithHeldKey(t, "a waiter far back checks later", func(s heldKeyFixture) {
		s.addDeadWaiters("dead", 100)
		s.releaseHolder()
		c := s.newClient()
		startWait(s.Context(), c, "last")
		reads := countMatchingRequests(c, "get", cas.QueueKey("k"))
		time.Sleep(600 * ms)
		if got := reads.Load(); got != 0 {
			s.Errorf("got %d reads of the queue, want none yet", got)
		}
	})
	runWithHeldKey(t, "a waiter checks a turn once, and leaves it alone", func(s heldKeyFixture) {
		s.addDeadWaiters("dead", 1)
		c := newClient(s.T, s.fakeServer, false, nil)
		startWait(s.Context(), c, "polls")
		s.releaseHolder()
		reserved := s.data("k")
		reads := countMatchingRequests(c, "get", cas.QueueKey("k"))
		time.Sleep(1900 * ms)
		if got := reads.Load(); got != 1 {
			s.Errorf("got %d reads of the queue, want 1", got)
		}
		if got := s.data("k"); got != reserved {
			s.Errorf("got the record %s, want %s", got, reserved)
		}
	})
}

// The first attempt finds the queue empty, and its grant is delayed. The second can't read the
// queue, so it is refused on the same version of the record.
func TestRefusalAfterATurnCheckCancelsADelayedGrant(t *testing.T) {
	runWithHeldKey(t, "of the same owner", func(s heldKeyFixture) {
		s.addWaiterThatHasLeft()
		s.releaseCutShort()
		time.Sleep(turnCheckAge)
		c, want := s.newClient(), newLease("k", "try", time.Minute)
		deliver := c.delayRequest("k", "swap")
		ctx, cancel := context.WithTimeout(s.Context(), 10*ms)
		defer cancel()
		_, err := c.Acquire(ctx, want)
		wantErrorIs(s.T, "the first Acquire", err, context.DeadlineExceeded)

		c.intercept(cas.QueueKey("k"), "get", 0, failingRoute)
		_, err = c.Acquire(s.Context(), want)
		wantErrorIs(s.T, "the second Acquire", err, backend.ErrHeld)
		deliver()
		if seen, err := c.Inspect(s.Context(), "k"); err != nil || seen.Held {
			s.Errorf("got %+v, %v; want a free key", seen, err)
		}
	})
	runWithHeldKey(t, "that is the duplicate of a refused write", func(s heldKeyFixture) {
		s.addWaiterThatHasLeft()
		s.releaseCutShort()
		time.Sleep(turnCheckAge)
		c := s.newClient()
		var duplicate func()
		c.setRoute(func(ctx context.Context, r request) error {
			switch {
			case duplicate == nil && r.op == "swap" && r.key == "k":
				duplicate = r.apply
				return cas.ErrConflict
			case duplicate != nil && r.key == cas.QueueKey("k"):
				return failingRoute(ctx, r)
			}
			r.apply()
			return nil
		})
		wantRefused(s.T, c, "k")
		duplicate()
		if seen, err := s.holder.Inspect(s.Context(), "k"); err != nil || seen.Held {
			s.Errorf("got %+v, %v; want a free key", seen, err)
		}
	})
	runWithHeldKey(t, "whose call was cancelled after a conflict", func(s heldKeyFixture) {
		s.addWaiterThatHasLeft()
		s.releaseCutShort()
		time.Sleep(turnCheckAge)
		c, want := s.newClient(), newLease("k", "try", time.Minute)
		ctx, cancel := context.WithCancel(s.Context())
		defer cancel()
		var duplicate func()
		c.intercept("k", "swap", 0, func(_ context.Context, r request) error {
			duplicate = r.apply
			cancel()
			return cas.ErrConflict
		})
		_, err := c.Acquire(ctx, want)
		wantErrorIs(s.T, "Acquire", err, context.Canceled)
		wantErrorIs(s.T, "Release", c.Release(s.Context(), want), nil)
		duplicate()
		if seen, err := s.holder.Inspect(s.Context(), "k"); err != nil || seen.Held {
			s.Errorf("got %+v, %v; want a free key", seen, err)
		}
	})
}
