package cas_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

func TestStoreThatIgnoresAConditionIsRefused(t *testing.T) {
	for name, accepts := range map[string]func(op, key, version string) bool{
		"any":     func(_, _, _ string) bool { return true },
		"create":  func(_, _, version string) bool { return version == "" },
		"replace": func(_, _, version string) bool { return version != "" },
	} {
		bubble(t, name, func(t *testing.T) {
			s := newServer(exact)
			s.accepts = accepts
			c := connect(t, s, true, nil)
			for range 2 {
				_, err := c.Acquire(t.Context(), lease("k", "a", time.Second))
				is(t, "Acquire", err, cas.ErrUnsafe)
			}
			is(t, "Check", c.Check(t.Context()), cas.ErrUnsafe)
			if data := s.data("k"); data != "" {
				t.Errorf("the store has %s", data)
			}
		})
	}
}

func TestManyClientsRunTheSelfTestAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(exact)
		var wg sync.WaitGroup
		for i := range 20 {
			c := connect(t, s, true, nil)
			c.setRoute(func(_ context.Context, r request) error {
				time.Sleep(time.Duration(100+i) * time.Microsecond)
				r.apply()
				return nil
			})
			wg.Go(func() {
				if err := c.Check(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

func TestSelfTestKeepsALockOnItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := checked(t, newServer(exact))
		held := acquire(t, c, lease(cas.ControlKey, "a", time.Minute))
		refused(t, checked(t, c.server), cas.ControlKey)
		is(t, "Release", c.Release(t.Context(), held), nil)
	})
}

func TestInspectWritesNothing(t *testing.T) {
	c := connect(t, newServer(exact), true, nil)
	_, err := c.Inspect(t.Context(), "k")
	is(t, "Inspect", err, nil)
	_, err = c.List(t.Context(), "")
	is(t, "List", err, nil)
	if c.server.writes != 0 {
		t.Errorf("%d records were written", c.server.writes)
	}
}

func TestDamagedControlRecordIsNamed(t *testing.T) {
	s := newServer(exact)
	s.put(cas.ControlKey, []byte("{"))
	_, err := connect(t, s, true, nil).Acquire(t.Context(), lease("k", "a", time.Second))
	is(t, "Acquire", err, cas.ErrBadRecord)
	if !strings.Contains(err.Error(), cas.ControlKey) {
		t.Errorf("%q does not name the damaged record", err)
	}
}

func TestTrustedStoreNeedsOnlyTheRecordOfTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks, reports, forbidden int
		unreachable := errors.New("wrong address")
		c := connect(t, newServer(exact), true, &cas.Options{
			Check:  func(context.Context) error { checks++; return unreachable },
			Report: func(error) { reports++ },
		})
		c.setRoute(func(_ context.Context, r request) error {
			if r.key != "k" {
				forbidden++
				return errors.New("forbidden")
			}
			r.apply()
			return nil
		})
		for range 24 * 60 {
			use(t, c, "k")
			time.Sleep(time.Minute)
		}
		if checks != 0 || reports != 1 || forbidden > 10 {
			t.Errorf("a day had %d checks, %d reports and %d forbidden requests, want 0, 1 and at most 10", checks, reports, forbidden)
		}
		if n := c.count(func() { is(t, "Check", c.Check(t.Context()), unreachable) }); n != 0 {
			t.Errorf("Check sent %d requests of its own", n)
		}
	})
}

func TestCheckNamesErrConflictOnlyIfThatIsTheCause(t *testing.T) {
	duplicate := errors.New("duplicate key")
	for cause, named := range map[error]bool{duplicate: true, errDown: false} {
		c := connect(t, newServer(exact), true, nil)
		swaps := 0
		c.setRoute(func(_ context.Context, r request) error {
			if r.op == "swap" {
				if swaps++; swaps > 2 { // the first two have the right version
					return cause
				}
			}
			r.apply()
			return nil
		})
		err := c.Check(t.Context())
		is(t, "Check", err, cause)
		if strings.Contains(err.Error(), "ErrConflict") != named || errors.Is(err, cas.ErrConflict) {
			t.Errorf("got %q", err)
		}
	}
}
