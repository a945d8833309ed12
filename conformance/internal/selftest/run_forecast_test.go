package selftest_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

func slowStoreHarness(latency time.Duration) suite.Harness {
	h := casHarness("")
	open := h.New
	h.New = func(t testing.TB) backend.Backend {
		b := open(t)
		b.(casLayer).store.latency = latency
		return b
	}
	return h
}

func slowBackendHarness(latency time.Duration) suite.Harness {
	return simHarness(simDefect{client: func(c *simConn) backend.Backend {
		return withAroundHook(c, func(ctx context.Context, call backend.Call) (backend.Reply, error) {
			sleep.For(ctx, latency)
			return call.Next(ctx)
		})
	}})
}

// The predicted run time must be within 25 % of the time that the cases take on a simulated clock.
func TestForecastMatchesTheActualRunTime(t *testing.T) {
	for name, c := range map[string]struct {
		h     suite.Harness
		level func(testing.TB, string)
	}{
		"slow backend":  {slowBackendHarness(100 * time.Millisecond), effort.Full},
		"quick backend": {slowBackendHarness(time.Millisecond), effort.Long},
		"late backend":  {faultyHarness(endsTermsOnWholeSeconds), effort.Full},
		"slow store":    {slowStoreHarness(100 * time.Millisecond), effort.Long},
		"quick store":   {slowStoreHarness(0), effort.Long},
	} {
		t.Run(name, func(t *testing.T) {
			c.level(t, "the time that the suite announces")
			h := suite.WithStalls(c.h, func() time.Duration { return 0 })
			h.Around = nil
			var announced, took time.Duration
			recordRun(t, func(t testing.TB) {
				disguiseFakeClock()
				h, announced = suite.Forecast(t, h)
			})
			for _, id := range slices.AppendSeq(suite.IDs(), maps.Keys(suite.StoreRules())) {
				took += timeOfCase(t, h, id)
			}
			t.Logf("announced %v, took %v", announced, took)
			if (took - announced).Abs() > took/4 {
				t.Error("want them within a quarter")
			}
		})
	}
}

// endingOnWholeSeconds returns the term with which a lease ends at a tick of the store's timer.
func endingOnWholeSeconds(ttl time.Duration) time.Duration {
	end := time.Now().Add(ttl).Truncate(time.Second).Add(time.Second)
	return min(time.Until(end).Round(time.Millisecond), backend.MaxTTL)
}

func TestForecastAccountsForLateExpiry(t *testing.T) {
	h := suite.WithStalls(slowBackendHarness(time.Millisecond), func() time.Duration { return 0 })
	h.Around, h.Late = nil, 500*time.Millisecond
	recordRun(t, func(t testing.TB) {
		disguiseFakeClock()
		h, _ = suite.Forecast(t, h)
	})
	announced, took := suite.TimeOf(h, "expiry/calls"), timeOfCase(t, h, "expiry/calls")
	if (took - announced).Abs() > took/4 {
		t.Errorf("announced %v, took %v, want them within a quarter", announced, took)
	}
}

func TestKeyThatBlocksLongerKeysIsNotTakenForLateness(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			parent := want.Key[:max(strings.LastIndex(want.Key, ":"), 0)]
			if seen, _ := f.Backend.Inspect(ctx, parent); seen.Held {
				return backend.Lease{}, backend.ErrHeld
			}
			return f.Backend.Acquire(ctx, want)
		}
	})
	var got, want time.Duration
	recordRun(t, func(t testing.TB) {
		_, got = suite.Forecast(t, h)
		_, want = suite.Forecast(t, faultyHarness(nil))
	})
	if got != want {
		t.Errorf("announced %v, want %v, as for any store that ends terms on time", got, want)
	}
}

func TestLateStoresTakeNoLongerThanAnnounced(t *testing.T) {
	for _, late := range []time.Duration{2 * time.Second, 5 * time.Second, time.Minute} {
		// The sweeps are out of step with both searches, so the calls stay too few.
		h := suite.WithStalls(sweepingHarness(late*937/1000, late), func() time.Duration { return 0 })
		h.Around = nil
		recordRun(t, func(tb testing.TB) {
			disguiseFakeClock()
			began := time.Now()
			defer func() {
				if took := time.Since(began); took > min(late, 5*time.Second)+3*time.Second {
					t.Errorf("with a Late of %v, the forecast itself took %v", late, took)
				}
			}()
			h, _ = suite.Forecast(tb, h)
		})
		if announced, took := suite.TimeOf(h, "expiry/calls"), timeOfCase(t, h, "expiry/calls"); took > announced*5/4+time.Second {
			t.Errorf("with a Late of %v, announced %v, took %v", late, announced, took)
		}
	}
}

func TestFurtherRoundsLeaveTimeForTheOtherCasesOfALateStore(t *testing.T) {
	h := suite.WithStalls(sweepingHarness(5*time.Second, 5*time.Second), func() time.Duration { return 0 })
	recordRun(t, func(tb testing.TB) {
		disguiseFakeClock()
		began := time.Now()
		suite.Check(tb, suite.WithDeadline(h, began.Add(170*time.Second)), "expiry/calls")
		if took := time.Since(began); took > 35*time.Second {
			t.Errorf("the case took %v", took)
		}
	})
}

func timeOfCase(t *testing.T, h suite.Harness, id string) time.Duration {
	took, _ := runAndTimeCase(t, h, id)
	return took
}

// runAndTimeCase times a case, which must not fail, on a fake clock that the suite takes as real.
func runAndTimeCase(t *testing.T, h suite.Harness, id string) (took time.Duration, r *recorder) {
	r = recordRun(t, func(t testing.TB) {
		disguiseFakeClock()
		began := time.Now()
		defer func() { took = time.Since(began) }()
		suite.Check(t, h, id)
	})
	if r.failed {
		t.Errorf("case %s on a sound backend:\n%s", id, r)
	}
	return took, r
}

func TestAnnouncedCasesIncludeThoseOfTheStore(t *testing.T) {
	out, _ := runCasesInChild(t, "/^setup$", "other store")
	if want := fmt.Sprint(len(suite.IDs())+len(suite.StoreRules()), " cases take "); !strings.Contains(out, want) {
		t.Errorf("it does not say %q\n%s", want, out)
	}
}

func TestVirtualForecastIncludesTheLongestCases(t *testing.T) {
	out, _ := runCasesInChild(t, "/^setup$", "sound")
	if want := "plus up to 40s if the backend has a ticker"; !strings.Contains(out, want) {
		t.Errorf("it does not say %q\n%s", want, out)
	}
}
