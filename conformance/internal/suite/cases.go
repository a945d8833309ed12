package suite

import "slices"

// backendChecks returns the cases that apply to every backend, in running order. Cases with a few
// calls on one key come before those with many keys, callers or faults, so that the simplest
// failure is printed first.
func backendChecks() []check {
	return slices.Concat(
		termChecks, // first: if leases never expire, later cases that need expiry are skipped
		acquireChecks, renewChecks, releaseChecks, tokensChecks, raiseChecks, inputChecks, errorsChecks, cancelChecks,
		exclusionChecks, keysChecks, ownersChecks, edgeChecks, waitChecks, queueChecks, inspectChecks, historyChecks,
		modelChecks, revokeChecks, transferChecks, parkChecks, listChecks, batchChecks, shareChecks, lostChecks, lateChecks,
		slowChecks, crashChecks, endingsChecks, receiptChecks, deniedChecks, pauseChecks, disconnectChecks,
		minorityChecks, forgetChecks, clockChecks,
		expiryChecks, busyChecks, churnChecks, // grouped, as only these expect an overloaded store
		longestChecks, // run late: moving the clock weeks ahead expires all other leases
		sizeChecks,    // last: it may fill the store
	)
}

// cases returns the backend cases, plus the optional ones that the harness asks for.
func (h Harness) cases() []check {
	if h.Progress {
		return append(backendChecks(), progressChecks()...)
	}
	return backendChecks()
}
