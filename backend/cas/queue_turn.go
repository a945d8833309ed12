package cas

import (
	"context"
	"errors"
	"time"
)

// A turn is the time for which a free key is reserved for the first waiter. It is long, because
// that waiter may be in a pause between two reads. But the other waiters read more often once they
// see a turn, so the turn after a missed turn can be shorter. That way several dead waiters in a
// row cost little more than one.
const (
	turnLength     = 2 * time.Second
	minPauseInTurn = 40 * time.Millisecond
	turnSlack      = 10 * time.Millisecond // margin for timers that fire late
)

// maxPauseDuringTurn returns the longest pause of a waiter that has seen another waiter get a turn of this
// length. The waiter can't simply read when that turn ends, since it would need an exact clock to
// know when that is.
func maxPauseDuringTurn(length time.Duration) time.Duration { return max(length/4, minPauseInTurn) }

// neededTurnLength returns the time in which a waiter can take a key, given how long its requests take.
// It may lose the race to begin its turn, and then has to read and write again.
func neededTurnLength(read, write time.Duration) time.Duration { return turnSlack + 4*(read+write) }

// turnLengthAfterMiss returns the length of the turn that follows a missed one.
func turnLengthAfterMiss(missed, needed time.Duration) time.Duration {
	return min(maxPauseDuringTurn(missed)+needed, turnLength)
}

// turnHasJustEnded reports whether a turn has run out so recently that no waiter may have noticed.
func (s *state) turnHasJustEnded() bool {
	if s.reserved() || !s.Turn.isSet() || !s.hasClock() {
		return false
	}
	return s.latest.Sub(time.UnixMicro(s.Turn.Ends)).Abs() < minPauseInTurn
}

// confirmTurn passes on the turn that this call has just written in s, if its waiter has gone.
//
// A waiter that leaves writes the queue and then reads the lock. This call has written the lock,
// and now reads the queue. So at least one of them sees the other. After an error the turn runs
// out.
//
// Among many waiters that give up, this check keeps a lock in use for 53 % of the time instead of
// 37 %.
func (c *call) confirmTurn(ctx context.Context, s state) {
	for began := time.Now(); s.queueHasTurn() && time.Since(began) < turnLength; {
		called := s.next
		turn := s.Turn
		c.startNextTurn(ctx, &s)
		if s.isFirst(called) {
			return
		}
		err := c.write(ctx, &s)
		if err == nil {
			c.guesser.noteRelease(c.key, &s)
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
