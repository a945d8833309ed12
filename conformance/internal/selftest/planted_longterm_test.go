package selftest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// withTTLCap wraps grant so that it stores a term of at most limit, but reports the full term.
func withTTLCap(limit time.Duration, grant backendtest.Grant) backendtest.Grant {
	return func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		asked := want.TTL
		want.TTL = min(asked, limit)
		got, err := grant(ctx, want)
		got.TTL = asked
		return got, err
	}
}

var longTermFaults = []plantedFault{
	{fault: "leases that end after 2 s", id: "term/default", plant: func(f *faultyBackend) { f.acquire = withTTLCap(2*time.Second, f.acquire) }},
	{fault: "a Wait that grants 2 s", id: "term/default", plant: func(f *faultyBackend) { f.wait = withTTLCap(2*time.Second, f.wait) }},

	{fault: "a Renew that grants 2 s", id: "term/default", plant: func(f *faultyBackend) {
		f.renew = func(ctx context.Context, held backend.Lease) error {
			held.TTL = min(held.TTL, 2*time.Second)
			return f.Backend.Renew(ctx, held)
		}
	}},
	{fault: "a Transfer that grants 2 s", id: "term/default", plant: func(f *faultyBackend) {
		f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
			return withTTLCap(2*time.Second, func(ctx context.Context, to backend.Lease) (backend.Lease, error) {
				return f.Backend.Transfer(ctx, from, to)
			})(ctx, to)
		}
	}},
	{fault: "readers that end after 2 s", id: "term/default", plant: func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if want.Reader {
				return withTTLCap(2*time.Second, f.Backend.Acquire)(ctx, want)
			}
			return f.Backend.Acquire(ctx, want)
		}
	}},
	{fault: "leases that end after 23 hours", id: "longest/term", plant: func(f *faultyBackend) { f.acquire = withTTLCap(23*time.Hour, f.acquire) }},
	{fault: "rows that expire after an hour", id: "longest/term", defect: &simDefect{maxRowAge: time.Hour}},
	{fault: "parks that end after 30 days", id: "longest/park", plant: func(f *faultyBackend) {
		f.park = func(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
			return f.Backend.Park(ctx, held, min(d, 30*24*time.Hour), by)
		}
	}},
	{fault: "a janitor that drops holds after 60 days", id: "longest/hold", plant: func(f *faultyBackend) {
		f.renew = func(ctx context.Context, held backend.Lease) error {
			if time.Since(f.latestGrant(held.Key).Start) > 60*24*time.Hour {
				_ = f.Backend.Release(ctx, held)
			}
			return f.Backend.Renew(ctx, held)
		}
	}},
	{fault: "a counter that expires after a week", id: "longest/idle", defect: &simDefect{maxRowAge: 7 * 24 * time.Hour, tokensFromOne: true}},
}

func TestLongTTLCasesAdvanceTheStoreClock(t *testing.T) {
	for name, c := range map[string]struct {
		h    suite.Harness
		says string
	}{
		"sound":          {casHarness(""), ""},
		"records expire": {casHarness("lets records expire"), "broken rule"},
		"no clock":       {casHarness("has no clock"), "not applicable: the clock that Faults.MoveClock moves ends no term"},
		"no fault":       {suite.Harness{New: newMemory}, "not checked: set Faults.MoveClock"},
	} {
		for _, id := range []string{"longest/term", "longest/park", "longest/hold"} {
			r := recordRun(t, func(t testing.TB) {
				disguiseFakeClock()
				suite.Check(t, suite.WithStalls(c.h, func() time.Duration { return 0 }), id)
			})
			held := !r.failed && !r.skipped
			if held != (c.says == "") || !strings.Contains(r.String(), c.says) {
				t.Errorf("%s: case %s should say %q\n%s", name, id, c.says, r)
			}
		}
	}
}

func TestARecordMustNotExpireByItsAge(t *testing.T) {
	for name, begin := range map[string]func(){"virtual time": func() {}, "MoveClock": disguiseFakeClock} {
		r := recordRun(t, func(t testing.TB) {
			begin()
			suite.Check(t, suite.WithStalls(casHarness("drops records at 30 days"), func() time.Duration { return 0 }), "longest/hold")
		})
		if !strings.Contains(r.String(), "by their age") {
			t.Errorf("%s:\n%s", name, r)
		}
	}
}

// disguiseFakeClock advances synctest's clock by over a year, so the suite takes it for real time.
func disguiseFakeClock() { time.Sleep(400 * 24 * time.Hour) }
