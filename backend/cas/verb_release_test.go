package cas_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

func TestReleaseThatIsCutShortInTheQueueReturnsTheContextError(t *testing.T) {
	gone := newLease("k", "gone", time.Minute)
	for _, op := range []string{"get", "swap"} {
		runWithHeldKey(t, "in the queue's "+op, func(s heldKeyFixture) {
			c := s.newClient()
			addDeadWaiter(s.T, c, "gone")
			c.delayRequest(cas.QueueKey("k"), op)
			ctx, cancel := cancelledAfter(10 * ms)(s.Context())
			defer cancel()
			err := c.Release(ctx, gone)
			wantErrorIs(s.T, "Release", err, context.Canceled)
			if op == "swap" && backend.Unsent(err) {
				s.Error("got an unsent call, want an unknown outcome")
			}

			wantErrorIs(s.T, "the repeated Release", c.Release(s.Context(), gone), nil)
			s.wantWaiting(0)
		})
	}
	runWithHeldKey(t, "while it passes its turn on", func(s heldKeyFixture) {
		c := s.newClient()
		addDeadWaiter(s.T, c, "gone")
		next := s.startWaiter("next")
		s.releaseHolder()
		c.delayRequest("k", "swap")
		ctx, cancel := context.WithTimeout(s.Context(), 10*ms)
		defer cancel()
		wantErrorIs(s.T, "Release", c.Release(ctx, gone), context.DeadlineExceeded)

		wantErrorIs(s.T, "the repeated Release", c.Release(s.Context(), gone), nil)
		wantServed(s.T, next, 0)
	})
	runWithHeldKey(t, "if a socket notices the deadline first", func(s heldKeyFixture) {
		c := s.newClient()
		addDeadWaiter(s.T, c, "gone")
		ctx := unnoticedDeadline{s.Context(), time.Now().Add(10 * ms)}
		c.intercept(cas.QueueKey("k"), "swap", 0, func(context.Context, request) error {
			time.Sleep(10 * ms)
			return errReset
		})
		wantErrorIs(s.T, "Release", c.Release(ctx, gone), context.DeadlineExceeded)
	})
}

// unnoticedDeadline is a context whose timer is late: it does not end at its deadline.
type unnoticedDeadline struct {
	context.Context
	deadline time.Time
}

func (c unnoticedDeadline) Deadline() (time.Time, bool) { return c.deadline, true }
