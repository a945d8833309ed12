package cas_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// setForeign changes the other protocol's lock on the key "k", and with it the version.
func (s *server) setForeign(holder, stamp string) {
	s.with(func() {
		s.put("k", s.rows["k"].Data)
		s.foreign = &cas.Foreign{Holder: holder, Stamp: stamp, Length: 15 * time.Second}
	})
}

func TestForeignHolder(t *testing.T) {
	bubble(t, "holds while it renews, and can't be revoked", func(t *testing.T) {
		s := newServer(time.Second)
		c := checked(t, s)
		for i := range 5 {
			s.setForeign("pod-1", string(rune('a'+i)))
			refused(t, c, "k")
			time.Sleep(15*time.Second - time.Millisecond)
			refused(t, c, "k")
		}
		seen, err := c.Inspect(t.Context(), "k")
		if err != nil || !seen.Held || seen.Token != 0 || seen.Holder == nil || seen.Holder.Label != "pod-1" {
			t.Errorf("Inspect: %+v, %v; want pod-1 without a token", seen, err)
		}
		_, err = c.Revoke(t.Context(), "k", 0)
		is(t, "Revoke", err, errors.ErrUnsupported)
		time.Sleep(time.Millisecond)
		acquire(t, c, lease("k", "next", time.Second))
	})
	bubble(t, "a second process gets a dead holder's key", func(t *testing.T) {
		s := newServer(time.Second)
		s.setForeign("pod-1", "a")
		time.Sleep(time.Hour)
		refused(t, checked(t, s), "k")
		time.Sleep(15*time.Second - time.Millisecond)
		refused(t, checked(t, s), "k")
		time.Sleep(3 * time.Second)
		acquire(t, checked(t, s), lease("k", "next", time.Second))
	})
	bubble(t, "its release serves the queue", func(t *testing.T) {
		s := newServer(time.Second)
		c := checked(t, s)
		s.setForeign("pod-1", "a")
		w := wait(t.Context(), c, "waiter")
		time.Sleep(5500 * time.Millisecond)
		s.setForeign("", "")
		refused(t, c, "k")
		served(t, w, time.Second)
	})
	bubble(t, "its release does not free our holder's key", func(t *testing.T) {
		s := newServer(time.Second)
		c := checked(t, s)
		held := acquire(t, c, lease("k", "ours", time.Minute))
		s.setForeign("", "")
		refused(t, checked(t, s), "k")
		is(t, "Renew", c.Renew(t.Context(), held), nil)
		s.setForeign("pod-1", "a")
		is(t, "Renew after a takeover", c.Renew(t.Context(), held), backend.ErrLost)
	})
}

func TestTermOf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(exact)
		c := checked(t, s)
		var last cas.Term
		step := func(what string, err error, newStamp bool, park time.Duration) {
			t.Helper()
			is(t, what, err, nil)
			got, err := cas.TermOf([]byte(s.data("k")))
			if err != nil || got.Owner == "" || got.Foreign || got.Length != time.Minute || got.Park != park || (got.Stamp != last.Stamp) != newStamp {
				t.Errorf("after %s: %+v, %v; want a park of %v, and a new stamp: %v", what, got, err, park, newStamp)
			}
			last = got
			time.Sleep(10 * time.Second)
		}
		held := acquire(t, c, lease("k", "a", time.Minute))
		step("Acquire", nil, true, 0)
		step("Describe", c.Describe(t.Context(), held, backend.Holder{}), false, 0)
		step("Park", c.Park(t.Context(), held, time.Hour, backend.Holder{}), true, time.Hour)
		step("Renew", c.Renew(t.Context(), held), true, time.Hour-10*time.Second)
		is(t, "Release", c.Release(t.Context(), held), nil)
		if got, err := cas.TermOf([]byte(s.data("k"))); got != (cas.Term{}) || err != nil {
			t.Errorf("after Release: %+v, %v; want no term", got, err)
		}
	})
}
