package suite

import "slices"

// checks returns the cases of every backend, in the order in which they run.
func checks() []check {
	return slices.Concat(
		termChecks, // first: if no term ends, the other cases that need that are skipped
		exclusionChecks, keysChecks, ownersChecks, acquireChecks, renewChecks, releaseChecks, tokensChecks,
		raiseChecks, inputChecks, edgeChecks, errorsChecks, cancelChecks, waitChecks, queueChecks, historyChecks, inspectChecks,
		modelChecks, revokeChecks, transferChecks, parkChecks, listChecks, batchChecks, shareChecks, lostChecks, lateChecks,
		slowChecks, crashChecks, endingsChecks, receiptChecks, deniedChecks, pauseChecks, disconnectChecks,
		minorityChecks, forgetChecks, clockChecks, busyChecks, churnChecks,
		longestChecks, // late: a clock that is weeks ahead ends all other leases
		sizeChecks,    // last: it may fill the store
	)
}

// cases returns the table, with the cases that the harness asks for.
func (h Harness) cases() []check {
	if h.Progress {
		return append(checks(), progressChecks()...)
	}
	return checks()
}
