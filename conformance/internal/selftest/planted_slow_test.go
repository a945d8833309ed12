package selftest_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// loadCaseIDs returns the backend cases that test heavy loads and edge values.
func loadCaseIDs() []string {
	return slices.DeleteFunc(suite.IDs(), func(id string) bool {
		group, name, _ := strings.Cut(id, "/")
		return name != "collisions" && !slices.Contains([]string{"edge", "busy", "churn", "size"}, group)
	})
}

// stallsOnce returns a harness for a correct backend whose nth call stalls until leases expire.
func stallsOnce(n int64) suite.Harness {
	var calls atomic.Int64
	stalling := hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		time.Sleep(50 * time.Millisecond) // the delay limits a load to a few rounds
		if calls.Add(1) == n {
			time.Sleep(21 * time.Second)
		}
		return c.Next(ctx)
	})
	h := faultyHarness(nil)
	h.New = func(t testing.TB) backend.Backend { return stalling(newMemory(t)) }
	return suite.WithStalls(h, func() time.Duration { return 0 })
}

func TestLoadCasesTolerateAnExpiredLease(t *testing.T) {
	effort.Full(t, "the loads with one slow call")
	for _, id := range loadCaseIDs() {
		for n := range int64(20) {
			timeOfCase(t, stallsOnce(n+1), id)
		}
	}
}

// Even on slow stores, the cases that share a time allowance must end within a simulated minute.
func TestRationedCasesTakeAMinuteAtMost(t *testing.T) {
	effort.Full(t, "the loads on slow stores")
	const ms = time.Millisecond
	for _, c := range []struct{ measured, latency time.Duration }{
		{10 * ms, 10 * ms}, {100 * ms, 100 * ms}, {300 * ms, 300 * ms}, {time.Second, time.Second},
		{10 * ms, time.Second}, // like a store that serves one request at a time
	} {
		h := suite.WithStalls(slowStoreHarness(c.measured), func() time.Duration { return 0 })
		recordRun(t, func(t testing.TB) {
			disguiseFakeClock()
			h, _ = suite.Forecast(t, h)
		})
		h.New = slowStoreHarness(c.latency).New
		var took time.Duration
		for _, id := range suite.AllowanceIDs() {
			d, r := runAndTimeCase(t, h, id)
			took += d
			if c.latency <= 100*ms && r.skipped {
				t.Errorf("at %v for a request no time is left for case %s:\n%s", c.latency, id, r)
			}
		}
		t.Logf("at %v for a request: %v", c.latency, took)
		if took > time.Minute {
			t.Errorf("at %v for a request the cases take %v, want a minute at most", c.latency, took)
		}
	}
}
