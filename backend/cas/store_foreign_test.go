package cas_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// setForeign makes holder, a client of another protocol, the holder of the key "k". That also
// changes the record's version.
func (s *fakeServer) setForeign(holder, stamp string) {
	s.withLock(func() {
		s.put("k", s.records["k"].Data)
		s.foreign = &cas.Foreign{Holder: holder, Stamp: stamp, Length: 15 * time.Second}
	})
}

func TestForeignHolderAndOurClientsExcludeEachOther(t *testing.T) {
	runInBubble(t, "holds while it renews, and can't be revoked", func(t *testing.T) {
		s := newFakeServer(time.Second)
		c := newCheckedClient(t, s)
		for i := range 5 {
			s.setForeign("pod-1", string(rune('a'+i)))
			wantRefused(t, c, "k")
			time.Sleep(15*time.Second - time.Millisecond)
			wantRefused(t, c, "k")
		}
		seen, err := c.Inspect(t.Context(), "k")
		if err != nil || !seen.Held || seen.Token != 0 || seen.Holder == nil || seen.Holder.Label != "pod-1" {
			t.Errorf("Inspect: %+v, %v; want pod-1 without a token", seen, err)
		}
		_, err = c.Revoke(t.Context(), "k", 0)
		wantErrorIs(t, "Revoke", err, errors.ErrUnsupported)
		time.Sleep(time.Millisecond)
		mustAcquire(t, c, newLease("k", "next", time.Second))
	})
	runInBubble(t, "a second process gets a dead holder's key", func(t *testing.T) {
		s := newFakeServer(time.Second)
		s.setForeign("pod-1", "a")
		time.Sleep(time.Hour)
		wantRefused(t, newCheckedClient(t, s), "k")
		time.Sleep(15*time.Second - time.Millisecond)
		wantRefused(t, newCheckedClient(t, s), "k")
		time.Sleep(3 * time.Second)
		mustAcquire(t, newCheckedClient(t, s), newLease("k", "next", time.Second))
	})
	runInBubble(t, "its release serves the queue", func(t *testing.T) {
		s := newFakeServer(time.Second)
		c := newCheckedClient(t, s)
		s.setForeign("pod-1", "a")
		w := startWait(t.Context(), c, "waiter")
		time.Sleep(5500 * time.Millisecond)
		s.setForeign("", "")
		wantRefused(t, c, "k")
		wantServed(t, w, time.Second)
	})
	runInBubble(t, "its release does not free our holder's key", func(t *testing.T) {
		s := newFakeServer(time.Second)
		c := newCheckedClient(t, s)
		held := mustAcquire(t, c, newLease("k", "ours", time.Minute))
		s.setForeign("", "")
		wantRefused(t, newCheckedClient(t, s), "k")
		wantErrorIs(t, "Renew", c.Renew(t.Context(), held), nil)
		s.setForeign("pod-1", "a")
		wantErrorIs(t, "Renew after a takeover", c.Renew(t.Context(), held), backend.ErrLost)
	})
}

func TestTermOfReportsTheLeaseAfterEachCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c := newCheckedClient(t, s)
		var last cas.Term
		step := func(what string, err error, newStamp bool, park time.Duration) {
			t.Helper()
			wantErrorIs(t, what, err, nil)
			got, err := cas.TermOf([]byte(s.data("k")))
			if err != nil || got.Owner == "" || got.Foreign || got.Length != time.Minute || got.Park != park || (got.Stamp != last.Stamp) != newStamp {
				t.Errorf("after %s: %+v, %v; want a park of %v, and a new stamp: %v", what, got, err, park, newStamp)
			}
			last = got
			time.Sleep(10 * time.Second)
		}
		held := mustAcquire(t, c, newLease("k", "a", time.Minute))
		step("Acquire", nil, true, 0)
		step("Describe", c.Describe(t.Context(), held, backend.Holder{}), false, 0)
		step("Park", c.Park(t.Context(), held, time.Hour, backend.Holder{}), true, time.Hour)
		step("Renew", c.Renew(t.Context(), held), true, time.Hour-10*time.Second)
		wantErrorIs(t, "Release", c.Release(t.Context(), held), nil)
		if got, err := cas.TermOf([]byte(s.data("k"))); got != (cas.Term{}) || err != nil {
			t.Errorf("after Release: %+v, %v; want no term", got, err)
		}
	})
}
