package cas

import "time"

// A turn is the time for which a free key is reserved for the first waiter. It is long, because that
// waiter may be in a pause between two reads. But all waiters read when a turn runs out, so the turn
// after a missed one can be short. That way a row of dead waiters costs little more than one.
const (
	turnLength   = 2 * time.Second
	shortestTurn = 50 * time.Millisecond // besides the time for requests
)

// turnAfter returns the length of the turn that follows a missed one. r is the caller's read of the
// lock, and write the time that its writes take.
func turnAfter(missed time.Duration, r *reading, write time.Duration) time.Duration {
	// Without an exact clock, each waiter counts a turn from the read in which it first saw it.
	lag := maxPause
	if r.hasClock() {
		lag = min(r.tick(), maxPause)
	}
	// The waiter may lose the race to begin the turn, and then has to read and write again.
	needed := shortestTurn + lag + 4*(r.took+write)
	return min(max(missed/4, needed), turnLength)
}

// A short turn may be too short for a waiter that is farther from the store than the others. So a
// waiter that was passed over comes back with a round number, and the turn of such a number is never
// short. Clients that don't know this rule get one by chance.
const roundNumber = 64

func isRound(number int64) bool { return number%roundNumber == 0 }

// numberFrom returns the first number from lowest on that suits a waiter.
func numberFrom(lowest int64, passedOver bool) int64 {
	number := lowest
	for isRound(number) != passedOver {
		number++
	}
	return number
}
