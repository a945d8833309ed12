package cas

import (
	"context"
	"time"
)

// applicant is the caller of an Acquire or a Wait.
type applicant struct {
	ownerDigest string
	ttl         time.Duration

	// number is the number of the caller's queue entry, or zero if it has none.
	number int64

	isWait bool
}

// admit reports whether the applicant may have the key now. It may advance the turn list of s, and
// the caller has to write that change even after a refusal.
//
// Once an owner is refused, a delayed Swap of that owner must not grant it the key. For a writer
// this needs no extra step. If it is refused without a write, the refusal follows from the lock's
// record alone, so no Swap based on this version of the record can be a grant. A reader may also be
// refused because of the queue, so it relies on call.read to cancel a delayed Swap.
func (c *call) admit(ctx context.Context, s *state, a applicant) bool {
	switch {
	case s.isRetired(a.ownerDigest):
		return false
	case s.shared() && c.joiner != nil:
		return s.hasReader(a.ownerDigest) || c.joinGroup(ctx, s)
	case s.held():
		return s.Owner == a.ownerDigest
	}

	// Nobody holds the key. Find out whose turn it is.
	switch {
	case s.isFirst(a.number): // it is the applicant's turn, even if that turn has run out
	case len(s.TurnList) == 0:
		// The queue may have waiters although the lock's record shows none. A caller without a
		// queue entry checks the queue only once: with an extra read in each retry, it would always
		// lose to the other callers.
		checkIsDue := !c.checkedQueue && queueCheckIsDue(&s.draft, a.ttl)
		if a.number > 0 || checkIsDue {
			c.checkedQueue = true
			c.startNextTurn(ctx, s)
		}
	case !a.isWait && s.turnHasJustEnded():
		// Leave the key to the waiters, who are about to reserve it briefly for the next in the
		// queue. If this caller took the key, its release would reserve it for a full turnLength,
		// perhaps for another dead waiter.
	case !s.reserved(): // a lease or a turn has run out
		missed := s.Turn
		s.advanceTurn()
		if !a.isWait {
			// Let an Acquire overtake the remaining waiters. Otherwise dead waiters could keep a
			// cron job from running.
			return true
		}
		called, ok := c.startNextTurn(ctx, s)
		if ok && missed.isSet() && s.queueHasTurn() {
			s.beginTurn(turnLengthAfterMiss(missed.length(), called.timeToTakeKey))
		}
	case s.newTurn && s.hasQueueMark(): // a foreign holder has left
		c.startNextTurn(ctx, s)
	}

	if s.isFirst(a.number) {
		s.popFirstWaiter()
		return true
	}
	return len(s.TurnList) == 0
}

// queueCheckIsDue reports whether a caller has to read the queue before it takes a free key whose
// record shows no waiters. A waiter with high latency can't add the queue mark to a record that
// keeps changing. So on a busy key, the first grant of each second checks the queue. A key is busy
// if its last grant or release was less than half a second ago.
//
// With this check, a waiter with a round trip of 100 ms gets the key in 2 s instead of starving
// while a nearby process locks in a loop.
func queueCheckIsDue(d *draft, ttl time.Duration) bool {
	if d.clockToken <= d.Token {
		// The tokens don't follow the clock, so they don't show when the last grant was. Check the
		// queue on one grant in 32 instead. A hash of the token chooses that grant, since a holder
		// may use up tokens in steps of any size.
		fiveBits := uint64(d.Token) * 0x9e3779b97f4a7c15 >> 59
		return d.exists() && fiveBits == 0
	}
	const second = 1e6 // tokens and Keep are in µs
	sinceGrant := int64(d.clockToken - d.Token)
	// Assume that the key was last released with the TTL that is asked for now, as it is when one
	// process keeps the key busy.
	sinceRelease := d.latest.Add(ttl).UnixMicro() - d.Keep

	busy := min(sinceGrant, sinceRelease) < second/2
	firstInThisSecond := d.clockToken/second != d.Token/second
	return busy && firstInThisSecond
}
