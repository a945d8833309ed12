package suite

import "time"

var clockChecks = []check{
	{"clock/tokens", lawTokens, "Tokens rise though the store's clock is moved ahead and set back.", needMoveClock | needTokens, clockTokens},
	{"clock/back", lawExclusion, "No lease ends early because the store's clock is set back.", needMoveClock | needExpiry, clockBack},
}

func clockTokens(t *trial) {
	moves := []time.Duration{time.Hour, -time.Hour, -time.Hour, time.Hour}
	wantTokensRiseOver(t, len(moves), func(i int) {
		t.faults.moveClock(moves[i])
		t.faults.awaitRecovery()
	})
}

func clockBack(t *trial) {
	if t.virtual { // in real time, fastClock makes this try
		c := &movedClock{t: t}
		_ = c.tryToExpire(":clock") // only for the report's note, since no result breaks a rule
		t.terms.skipAhead(0)        // starts the time-out anew
	}
	t.faults.awaitRecovery()
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.faults.moveClock(-time.Hour)
	defer t.faults.moveClock(time.Hour)
	if t.faults.awaitRecovery(held) {
		t.faults.wantSurvivedThenRelease(held)
	}
	t.wantKeyFree()
}
