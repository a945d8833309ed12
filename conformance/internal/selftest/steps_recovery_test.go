package selftest_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// backoffClient rejects renewals for a while after one fails, as a quorum does with a failed node.
type backoffClient struct {
	*simConn
	pause time.Duration
	until time.Time
}

func (w *backoffClient) Renew(ctx context.Context, held backend.Lease) error {
	if time.Now().Before(w.until) {
		return backend.ErrUnavailable
	}
	err := w.simConn.Renew(ctx, held)
	if errors.Is(err, backend.ErrUnavailable) {
		w.until = time.Now().Add(w.pause)
	}
	return err
}

func TestRenewalsMayResumeAMomentAfterAFault(t *testing.T) {
	for pause, fails := range map[time.Duration]bool{time.Second: false, 10 * time.Second: true} {
		h := simHarness(simDefect{client: func(c *simConn) backend.Backend { return &backoffClient{simConn: c, pause: pause} }})
		if r := recordCase(t, h, "lost/unavailable"); r.failed != fails || r.skipped {
			t.Errorf("with a pause of %v, the case failed: %v\n%s", pause, r.failed, r)
		}
	}
}

// quarantinedClient refuses new locks until a given time, as Redis does after a restart.
type quarantinedClient struct {
	*simConn
	until *time.Time
}

func (q *quarantinedClient) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if time.Now().Before(*q.until) {
		return backend.Lease{}, backend.ErrUnavailable
	}
	return q.simConn.Acquire(ctx, want)
}

func TestOnlyAKeptLeaseHoldsOverAQuarantineThatOutlastsItsTerm(t *testing.T) {
	for _, forgets := range []bool{false, true} {
		var until time.Time
		h := simHarness(simDefect{crashLosesLeases: forgets, client: func(c *simConn) backend.Backend { return &quarantinedClient{c, &until} }})
		crash := h.Faults.Crash
		h.Faults.Crash = func(t testing.TB, b backend.Backend) func() {
			until = time.Now().Add(30 * time.Second)
			return crash(t, b)
		}
		r := recordCase(t, h, "crash/holds")
		if holds := !r.failed && !r.skipped; holds == forgets {
			t.Errorf("the store forgets leases: %v; the case holds: %v\n%s", forgets, holds, r)
		}
	}
}

// slotLimitLayer limits the number of Acquires with an unknown outcome. Each occupies a slot until
// its owner retries or releases.
func slotLimitLayer(slots int) backend.Middleware {
	return func(b backend.Backend) backend.Backend {
		return &slotLimitClient{Backend: b, slots: slots, open: make(map[string]bool)}
	}
}

// slotLimitClient serves one call at a time.
type slotLimitClient struct {
	backend.Backend
	slots int
	open  map[string]bool
}

func (r *slotLimitClient) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	delete(r.open, want.Owner)
	if len(r.open) == r.slots {
		return backend.Lease{}, backend.ErrUnavailable
	}
	got, err := r.Backend.Acquire(ctx, want)
	if err != nil && !backend.IsDefinite(err) {
		r.open[want.Owner] = true
	}
	return got, err
}

func (r *slotLimitClient) Release(ctx context.Context, held backend.Lease) error {
	delete(r.open, held.Owner)
	return r.Backend.Release(ctx, held)
}

func TestSuiteReleasesEachFailedAcquire(t *testing.T) {
	for name, layer := range map[string]backend.Middleware{
		"in the outage": slotLimitLayer(10),
		"after it too": func(b backend.Backend) backend.Backend {
			return slotLimitLayer(10)(breakerLayer(backend.OpAcquire, 5, time.Minute)(b))
		},
	} {
		if r := recordCase(t, suite.LayerHarness(layer), "disconnect/recovers"); r.failed || r.skipped {
			t.Errorf("with attempts that fail %s, the case did not hold\n%s", name, r)
		}
	}
}

// The case leaves more leases than its clean-up has time to release.
func TestCleanUpStopsWhenItsTimeIsUp(t *testing.T) {
	var late atomic.Int64
	slowReleases := hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpRelease {
			if ctx.Err() != nil {
				late.Add(1)
			}
			time.Sleep(800 * time.Millisecond)
		}
		return c.Next(ctx)
	})
	r := recordRun(t, func(t testing.TB) { suite.Check(t, suite.LayerHarness(slowReleases), "list/held") })
	if r.failed || r.skipped {
		t.Errorf("the case did not hold\n%s", r)
	}
	if n := late.Load(); n > 0 {
		t.Errorf("got %d releases after their context had ended, want none", n)
	}
}
