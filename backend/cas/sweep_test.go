package cas_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// lockAndRelease locks and releases a key, and waits for the sweep that this may start.
func lockAndRelease(t *testing.T, c *client, key string) backend.Token {
	t.Helper()
	held := mustAcquire(t, c, newLease(key, "user", time.Second))
	wantErrorIs(t, "Release", c.Release(t.Context(), held), nil)
	synctest.Wait()
	return held.Token
}

func TestSweepRemovesOnlyUnusedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		var reported error
		c := newClient(t, s, true, &cas.Options{Report: func(err error) { reported = err }})
		before := lockAndRelease(t, c, "released")
		mustAcquire(t, c, newLease("abandoned", "a", time.Second))
		mustAcquire(t, c, newLease("held", "a", time.Hour))
		mustAcquire(t, c, newLease("just ended", "a", 5*time.Minute))
		wantErrorIs(t, "Park", c.Park(t.Context(), mustAcquire(t, c, newLease("parked", "a", time.Second)), time.Hour, backend.Holder{}), nil)
		ahead := newLease("counter ahead", "a", time.Second)
		ahead.Token = 1 << 52
		wantErrorIs(t, "Release", c.Release(t.Context(), mustAcquire(t, c, ahead)), nil)
		s.withLock(func() { s.put("damaged", []byte("{")) })

		time.Sleep(11 * time.Minute)
		lockAndRelease(t, c, "new")
		want := []string{"counter ahead", "damaged", cas.ControlKey, "held", "just ended", "new", "parked"}
		if got := slices.Sorted(maps.Keys(s.records)); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		wantErrorIs(t, "Report", reported, cas.ErrBadRecord)
		if after := lockAndRelease(t, c, "released"); after <= before {
			t.Errorf("token %d after %d", after, before)
		}
	})
}

func TestOneClientSweepsInEachPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, scans := newFakeServer(fineClockResolution), 0
		for i := range 35 { // a short-lived process each minute
			c := newClient(t, s, true, nil)
			c.setRoute(func(_ context.Context, r request) error {
				if r.apply(); r.op == "scan" {
					scans++
				}
				return nil
			})
			lockAndRelease(t, c, string(rune('A'+i)))
			time.Sleep(61 * time.Second)
		}
		if scans != 3 || len(s.records) > 21 {
			t.Errorf("%d scans left %d records, want 3 and at most 21", scans, len(s.records))
		}
	})
}

func TestSweepKeepsARecordThatIsLockedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		lockAndRelease(t, c, "k")
		time.Sleep(time.Hour)
		deliver := c.delayRequest("k", "delete")
		lockAndRelease(t, c, "new")
		mustAcquire(t, c, newLease("k", "a", time.Minute))
		if !deliver() {
			t.Fatal("no Delete was delayed")
		}
		wantRefused(t, c, "k")
		began := time.Now()
		wantErrorIs(t, "Close", c.Close(t.Context()), nil)
		if took := time.Since(began); took != 750*time.Millisecond {
			t.Errorf("Close waited %v for the sweep, want its second less the time kept for saving", took)
		}
	})
}

func TestSweepRemovesNothingIfDisabledOrUnsafe(t *testing.T) {
	for name, test := range map[string]struct {
		tick, retain time.Duration
		accepts      func(op, key, version string) bool
		want         error
	}{
		"no clock":             {},
		"turned off":           {tick: fineClockResolution, retain: -1},
		"unconditional Delete": {tick: fineClockResolution, accepts: func(op, _, _ string) bool { return op == "delete" }, want: cas.ErrUnsafe},
	} {
		runInBubble(t, name, func(t *testing.T) {
			s := newFakeServer(test.tick)
			s.acceptsWrongVersion = test.accepts
			var reported error
			c := newClient(t, s, true, &cas.Options{Retain: test.retain, Report: func(err error) { reported = err }})
			lockAndRelease(t, c, "k")
			time.Sleep(time.Hour)
			lockAndRelease(t, c, "new")
			if s.data("k") == "" || !errors.Is(reported, test.want) {
				t.Errorf("the record is %q and Report got %v, want it kept and %v", s.data("k"), reported, test.want)
			}
		})
	}
}

func TestTokensRiseAfterALateCreate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := newCheckedClient(t, newFakeServer(fineClockResolution))
		deliver := slow.delayRequest("k", "swap")
		_, err := slow.Acquire(t.Context(), newLease("k", "slow", time.Second))
		wantErrorIs(t, "Acquire", err, backend.ErrUnavailable)
		c := newCheckedClient(t, slow.server)
		before := lockAndRelease(t, c, "k")
		time.Sleep(time.Hour)
		lockAndRelease(t, c, "new")
		if c.server.data("k") != "" || !deliver() || c.server.data("k") == "" {
			t.Fatal("the record was not removed and created again")
		}
		if after := lockAndRelease(t, c, "k"); after <= before {
			t.Errorf("token %d after %d", after, before)
		}
	})
}

func TestTokenRisesIfTheDuplicateOfARefusedCreateArrivesAfterASweep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := newCheckedClient(t, newFakeServer(fineClockResolution))
		other := newCheckedClient(t, slow.server)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var before backend.Token
		var duplicate func()
		slow.intercept("k", "swap", 0, func(_ context.Context, r request) error {
			duplicate = r.apply
			time.Sleep(10 * ms)
			before = lockAndRelease(t, other, "k")
			cancel()
			return cas.ErrConflict
		})
		want := newLease("k", "slow", time.Hour)
		_, err := slow.Acquire(ctx, want)
		wantErrorIs(t, "Acquire", err, context.Canceled)

		time.Sleep(30 * time.Minute)
		if lockAndRelease(t, other, "new"); other.server.data("k") != "" {
			t.Fatal("the record was not swept")
		}
		duplicate()
		if got := mustAcquire(t, slow, want); got.Token <= before {
			t.Errorf("token %d after %d", got.Token, before)
		}
	})
}

func TestRecordIsRetainedAfterALongHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		held := mustAcquire(t, c, newLease("k", "a", time.Minute))
		for range 18 {
			time.Sleep(30 * time.Second)
			wantErrorIs(t, "Renew", c.Renew(t.Context(), held), nil)
		}
		wantErrorIs(t, "Release", c.Release(t.Context(), held), nil)
		time.Sleep(9 * time.Minute)
		if lockAndRelease(t, c, "first"); c.server.data("k") == "" {
			t.Error("the record was removed within Retain of its release")
		}
		time.Sleep(11 * time.Minute)
		if lockAndRelease(t, c, "second"); c.server.data("k") != "" {
			t.Error("the record was not removed")
		}
	})
}

func TestRecordOutlastsTheTermOfALateCreate(t *testing.T) {
	for _, verb := range []string{"Release", "Renew"} {
		runInBubble(t, verb, func(t *testing.T) {
			c, want := newCheckedClient(t, newFakeServer(fineClockResolution)), newLease("k", "a", time.Hour)
			deliver := c.delayRequest("k", "swap")
			_, err := c.Acquire(t.Context(), want)
			wantErrorIs(t, "Acquire", err, backend.ErrUnavailable)
			if verb == "Release" {
				wantErrorIs(t, verb, c.Release(t.Context(), want), nil)
			} else {
				wantErrorIs(t, verb, c.Renew(t.Context(), want), backend.ErrLost)
			}
			time.Sleep(30 * time.Minute)
			lockAndRelease(t, c, "new")
			if !deliver() {
				t.Fatal("no Swap was delayed")
			}
			mustAcquire(t, c, newLease("k", "b", time.Second))
		})
	}
}

func TestSweepRunsEvenIfNoNewKeyIsLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		lockAndRelease(t, c, "once")
		for range 5 {
			lockAndRelease(t, c, "steady")
			time.Sleep(6 * time.Minute)
		}
		if c.server.data("once") != "" {
			t.Error("the unused record was not removed")
		}
	})
}

func TestTokenRisesWhenASweepOvertakesACreate(t *testing.T) {
	// Each fault lets a sweep run between the read and the Swap.
	for name, fault := range map[string]func(pass func(), r request) error{
		"frozen":                func(pass func(), r request) error { pass(); r.apply(); return nil },
		"frozen and sent twice": func(pass func(), r request) error { pass(); r.apply(); r.apply(); return nil },
		"unanswered":            func(pass func(), r request) error { go func() { pass(); r.apply() }(); return errReset },
	} {
		runInBubble(t, name, func(t *testing.T) {
			slow := newCheckedClient(t, newFakeServer(fineClockResolution))
			other := newClient(t, slow.server, true, nil)
			var before backend.Token
			slow.intercept("k", "swap", 0, func(_ context.Context, r request) error {
				return fault(func() {
					time.Sleep(time.Second)
					before = lockAndRelease(t, other, "k")
					time.Sleep(30 * time.Minute)
					if lockAndRelease(t, other, "new"); other.server.data("k") != "" {
						t.Error("the record was not swept")
					}
				}, r)
			})
			want := newLease("k", "slow", time.Hour)
			got, err := slow.Acquire(t.Context(), want)
			if err != nil {
				time.Sleep(31 * time.Minute)
				got = mustAcquire(t, slow, want)
			}
			if got.First <= before || got.Token < got.First {
				t.Errorf("tokens %d to %d after %d", got.First, got.Token, before)
			}
			time.Sleep(2 * time.Minute)
			if again := mustAcquire(t, slow, want); again.Token != got.Token {
				t.Errorf("the repeated Acquire has the token %d, want %d", again.Token, got.Token)
			}
		})
	}
}
