package suite

import "time"

var clockChecks = []check{
	{"clock/tokens", 5, "Tokens rise though the store's clock is moved ahead and set back.", clock | fencing, clockTokens},
	{"clock/back", 1, "No lease ends early because the store's clock is set back.", clock | expiry, clockBack},
}

func clockTokens(t *trial) {
	last := soonRising(t, t.b, 0)
	for _, by := range []time.Duration{time.Hour, -time.Hour, -time.Hour, time.Hour} {
		t.faults.moveClock(by)
		t.faults.recovered()
		last = soonRising(t, t.b, last)
		last = soonRising(t, t.peer, last)
	}
}

func clockBack(t *trial) {
	if c := (movedClock{t: t}); !c.endsTerms(t.late) {
		t.seen.WouldPass = "expiry by a client's clock, since leases did not follow the clock that Faults.MoveClock moves"
	}
	held := t.acquire(t.b, t.lease(long))
	t.faults.moveClock(-time.Hour)
	defer t.faults.moveClock(time.Hour)
	if t.faults.recovered(held) {
		t.faults.survived(held)
		t.release(t.b, held)
	}
	t.free()
}
