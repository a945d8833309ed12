package selftest_test

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// briefTermConn reports a MaxTTL that is too short for a lease to outlast a fault.
type briefTermConn struct{ *simConn }

func (briefTermConn) MaxTTL() time.Duration { return 2 * time.Second }

var briefTerms = simDefect{client: func(c *simConn) backend.Backend { return briefTermConn{c} }}

// monotonicHarness has a MoveClock that takes moveTime, and that leases don't follow.
func monotonicHarness(d simDefect, moveTime time.Duration) suite.Harness {
	h := simHarness(d)
	h.Late = time.Minute
	h.Faults.MoveClock = func(testing.TB, backend.Backend, time.Duration) { time.Sleep(moveTime) }
	return h
}

func init() {
	guestHarnesses["monotonic and late"] = monotonicHarness(simDefect{}, 0)
	guestHarnesses["monotonic and brief"] = monotonicHarness(briefTerms, 0)
	slow := simHarness(simDefect{})
	slow.Faults.MoveClock = func(_ testing.TB, b backend.Backend, by time.Duration) {
		connOf(b).store.moveClock(by)
		time.Sleep(30 * time.Second)
	}
	guestHarnesses["slow MoveClock"] = slow
}

func TestUnusualClocksBreakNoRule(t *testing.T) {
	coarse := simHarness(simDefect{clockTick: time.Second})
	late := monotonicHarness(simDefect{}, 0)
	late.Late = 2 * time.Minute // longer than the time-out of a case
	for name, c := range map[string]struct {
		h       suite.Harness
		id      string
		skipped bool
	}{
		"slow MoveClock": {h: monotonicHarness(simDefect{}, 30*time.Second), id: "clock/back", skipped: true},
		"large Late":     {h: late, id: "clock/back"},
		"short MaxTTL":   {h: simHarness(briefTerms), id: "clock/back", skipped: true},
		"coarse tokens":  {h: coarse, id: "forget/tokens"},
		"coarse loss":    {h: coarse, id: "forget/loss"},
	} {
		if r := recordCase(t, c.h, c.id); r.failed || r.skipped != c.skipped {
			t.Errorf("%s: want %s not to fail, and skipped to be %v\n%s", name, c.id, c.skipped, r)
		}
	}
}

func TestSlowMoveClockDrawsNoWarning(t *testing.T) {
	out, _ := runCasesInChild(t, "/^(term|clock)$/^(lasts|back)$", "slow MoveClock")
	if !containsWords(out, "0 broken") || containsWords(out, "did not follow") {
		t.Errorf("want no failure, and no line about the clock\n%s", out)
	}
}
