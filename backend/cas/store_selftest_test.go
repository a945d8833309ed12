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
		runInBubble(t, name, func(t *testing.T) {
			s := newFakeServer(fineClockResolution)
			s.acceptsWrongVersion = accepts
			c := newClient(t, s, true, nil)
			for range 2 {
				_, err := c.Acquire(t.Context(), newLease("k", "a", time.Second))
				wantErrorIs(t, "Acquire", err, cas.ErrUnsafe)
			}
			wantErrorIs(t, "Check", c.Check(t.Context()), cas.ErrUnsafe)
			if data := s.data("k"); data != "" {
				t.Errorf("the store has %s", data)
			}
		})
	}
}

func TestManyClientsRunTheSelfTestAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		var wg sync.WaitGroup
		for i := range 20 {
			c := newClient(t, s, true, nil)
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

func TestSelfTestPreservesALockOnTheControlKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		held := mustAcquire(t, c, newLease(cas.ControlKey, "a", time.Minute))
		wantRefused(t, newCheckedClient(t, c.server), cas.ControlKey)
		wantErrorIs(t, "Release", c.Release(t.Context(), held), nil)
	})
}

func TestInspectWritesNothing(t *testing.T) {
	c := newClient(t, newFakeServer(fineClockResolution), true, nil)
	_, err := c.Inspect(t.Context(), "k")
	wantErrorIs(t, "Inspect", err, nil)
	_, err = c.List(t.Context(), "")
	wantErrorIs(t, "List", err, nil)
	if c.server.writes != 0 {
		t.Errorf("%d records were written", c.server.writes)
	}
}

func TestDamagedControlRecordIsNamed(t *testing.T) {
	s := newFakeServer(fineClockResolution)
	s.put(cas.ControlKey, []byte("{"))
	_, err := newClient(t, s, true, nil).Acquire(t.Context(), newLease("k", "a", time.Second))
	wantErrorIs(t, "Acquire", err, cas.ErrBadRecord)
	if !strings.Contains(err.Error(), cas.ControlKey) {
		t.Errorf("%q does not name the damaged record", err)
	}
}

func TestTrustedStoreNeedsOnlyTheRecordOfTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks, reports, forbidden int
		unreachable := errors.New("wrong address")
		c := newClient(t, newFakeServer(fineClockResolution), true, &cas.Options{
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
			lockAndRelease(t, c, "k")
			time.Sleep(time.Minute)
		}
		if checks != 0 || reports != 1 || forbidden > 10 {
			t.Errorf("a day had %d checks, %d reports and %d forbidden requests, want 0, 1 and at most 10", checks, reports, forbidden)
		}
		if n := c.countRequests(func() { wantErrorIs(t, "Check", c.Check(t.Context()), unreachable) }); n != 0 {
			t.Errorf("Check sent %d requests of its own", n)
		}
	})
}

func TestCheckMentionsErrConflictOnlyIfThatIsTheCause(t *testing.T) {
	duplicate := errors.New("duplicate key")
	for cause, named := range map[error]bool{duplicate: true, errDown: false} {
		c := newClient(t, newFakeServer(fineClockResolution), true, nil)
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
		wantErrorIs(t, "Check", err, cause)
		if strings.Contains(err.Error(), "ErrConflict") != named || errors.Is(err, cas.ErrConflict) {
			t.Errorf("got %q", err)
		}
	}
}
