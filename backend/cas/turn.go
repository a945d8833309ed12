package cas

import (
	"context"
	"errors"
	"time"
)

// A turn is the time for which a free key is reserved for the first waiter. It is long, because that
// waiter may be in a pause between two reads. But all waiters read when a turn runs out, so the turn
// after a missed one can be short. That way a row of dead waiters costs little more than one.
const (
	turnLength   = 2 * time.Second
	shortestTurn = 50 * time.Millisecond // besides the time for requests
)

// turnNeeded returns the turn that a waiter needs after a missed one, which it states in its place.
// r is its read of the lock, and write the time that its writes take.
func turnNeeded(r *reading, write time.Duration) time.Duration {
	// Without an exact clock, each waiter counts a turn from the read in which it first saw it.
	lag := maxPause
	if r.hasClock() {
		lag = min(r.tick(), maxPause)
	}
	// The waiter may lose the race to begin the turn, and then has to read and write again.
	return min(shortestTurn+lag+4*(r.took+write), turnLength)
}

// turnAfter returns the length of the turn that follows a missed one. Turns shrink step by step, so a
// brief stall does not cost the waiter behind a single dead one its place.
func turnAfter(missed, needed time.Duration) time.Duration { return max(missed/4, needed) }

// confirmTurn passes on the turn that this call has just written in s, if its waiter has gone.
//
// A waiter that leaves writes the line and then reads the lock. This call has written the lock, and
// now reads the line. So at least one of them sees the other. After an error the turn runs out.
func (c *call) confirmTurn(ctx context.Context, s state) {
	for began := time.Now(); s.callsLine() && time.Since(began) < turnLength; {
		called, turn := s.next, s.Turn
		c.callNext(ctx, &s)
		if s.isFirst(called) {
			return
		}
		err := c.write(ctx, &s)
		if err == nil {
			c.guesser.released(c.key, &s)
			continue
		}
		if !errors.Is(err, ErrConflict) {
			return
		}
		current, err := c.read(ctx)
		if err != nil || current.Turn != turn { // another call has taken over
			return
		}
		s = *current
	}
}
