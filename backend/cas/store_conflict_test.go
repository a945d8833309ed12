package cas_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/receipt"
)

func ExampleConflict() {
	sends := 2 // the client library got no reply, and its second request was refused
	err := cas.Conflict(sends > 1)
	fmt.Println(errors.Is(err, cas.ErrConflict))
	// Output: true
}

// Release's write conflicts, either because the record was deleted or because a duplicate of the
// write has freed the key. Release must report a loss only in the first case.
func TestReleaseDistinguishesALostLockFromADuplicateWrite(t *testing.T) {
	for _, c := range []struct {
		cause, rival string
		storeKnows   bool
		want         string
	}{
		{cause: "deleted", rival: "none", storeKnows: true, want: "gone"},
		{cause: "deleted", rival: "has left", storeKnows: true, want: "gone"},
		{cause: "deleted", rival: "holds", storeKnows: true, want: "lost"},
		{cause: "copy", rival: "none", storeKnows: true, want: "released"},
		{cause: "copy", rival: "has left", storeKnows: true, want: "released"},
		{cause: "copy", rival: "holds", storeKnows: true, want: "sent again"},
		{cause: "deleted", rival: "none", storeKnows: false, want: "gone"},
		{cause: "deleted", rival: "holds", storeKnows: false, want: "lost"},
		{cause: "copy", rival: "none", storeKnows: false, want: "released"},
		{cause: "copy", rival: "has left", storeKnows: false, want: "released"},
	} {
		runInBubble(t, fmt.Sprintf("%+v", c), func(t *testing.T) {
			s := newFakeServer(time.Microsecond)
			holder, rival := newClient(t, s, false, nil), newClient(t, s, false, nil)
			held := mustAcquire(t, holder, newLease("k", "holder", time.Minute))
			holder.setRoute(func(ctx context.Context, swap request) error {
				holder.setRoute(nil)
				if c.cause == "copy" {
					swap.apply()
				} else {
					s.withLock(func() { delete(s.records, "k") })
				}
				if c.rival != "none" {
					next := mustAcquire(t, rival, newLease("k", "rival", time.Minute))
					if c.rival == "has left" {
						wantErrorIs(t, "the rival's Release", rival.Release(t.Context(), next), nil)
					}
				}
				if c.storeKnows {
					return cas.Conflict(c.cause == "copy")
				}
				return cas.ErrConflict
			})

			r := receipt.New(t.Context())
			err := holder.Release(r, held)
			got := "released"
			switch _, repeated := errors.AsType[backend.RepeatedError](err); {
			case repeated:
				got = "sent again"
			case err != nil:
				wantErrorIs(t, "Release", err, backend.ErrLost)
				got = "lost"
			case r.Gone():
				got = "gone"
			}
			if got != c.want {
				t.Errorf("got %s (%v), want %s", got, err, c.want)
			}
		})
	}
}

// A conflict that leaves the version unchanged does not stop the other copy of that write.
func TestDuplicateOfAGrantIsCancelledAfterAConflict(t *testing.T) {
	runWithHeldKey(t, "the retry is refused, since the store's clock is behind", func(s heldKeyFixture) {
		s.addDeadWaiters("dead", 1)
		s.releaseHolder()
		c := s.newClient()
		wantRefused(s.T, c, "k")
		s.withLock(func() { s.clockOffset = -50 * ms })
		time.Sleep(2001 * ms) // the dead waiter's turn is over by the client's clock
		var duplicate func()
		c.intercept("k", "swap", 0, func(_ context.Context, r request) error {
			duplicate = r.apply
			time.Sleep(20 * ms)
			return cas.Conflict(true)
		})
		_, err := c.Acquire(s.Context(), newLease("k", "try", time.Minute))
		wantErrorIs(s.T, "Acquire", err, backend.ErrHeld)
		duplicate()
		if seen, err := s.holder.Inspect(s.Context(), "k"); err != nil || seen.Held {
			s.Errorf("got %+v, %v; want a free key", seen, err)
		}
	})
	runWithHeldKey(t, "a reader is cancelled while it joins another", func(s heldKeyFixture) {
		s.releaseHolder()
		first, second := newLease("k", "first", time.Minute), newLease("k", "second", time.Minute)
		first.Reader = true
		second.Reader = true
		first, err := s.holder.Acquire(s.Context(), first)
		wantErrorIs(s.T, "the first reader's Acquire", err, nil)

		c := s.newClient()
		ctx, cancel := context.WithCancel(s.Context())
		defer cancel()
		var duplicate func()
		c.intercept("k", "swap", 0, func(_ context.Context, r request) error {
			duplicate = r.apply
			cancel()
			return cas.Conflict(true)
		})
		_, err = c.Acquire(ctx, second)
		wantErrorIs(s.T, "the second reader's Acquire", err, context.Canceled)
		wantErrorIs(s.T, "the second reader's Release", c.Release(s.Context(), second), nil)
		duplicate()
		wantErrorIs(s.T, "the first reader's Release", s.holder.Release(s.Context(), first), nil)
		if seen, err := s.holder.Inspect(s.Context(), "k"); err != nil || seen.Held {
			s.Errorf("got %+v, %v; want a free key", seen, err)
		}
	})
}
