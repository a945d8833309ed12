package cas

import (
	"context"
	"time"
)

// applicant is the caller of an Acquire or a Wait.
type applicant struct {
	me     string // the digest of its owner
	ttl    time.Duration
	number int64 // of its queue entry; zero if it has none
	waits  bool  // the call is a Wait
}

// admit reports whether the applicant may have the key now. It may advance the turn list of s, and the
// caller has to write that even after a refusal.
//
// A writer's refusal that changes nothing never depends on the queue. So no Swap that was based on the
// same version can grant the key after it. A reader's does, and relies on read to cancel that Swap.
func (c *call) admit(ctx context.Context, s *state, a applicant) bool {
	switch {
	case s.isRetired(a.me):
		return false
	case s.shared() && c.joiner != nil:
		return s.reads(a.me) || c.join(ctx, s)
	case s.held():
		return s.Owner == a.me
	}

	// Nobody holds the key. Find out whose turn it is.
	switch {
	case s.isFirst(a.number): // the applicant's, even if it is late
	case len(s.TurnList) == 0:
		// The queue may have waiters although the mark is missing. A caller without a queue entry looks only
		// once, or it would lose each race against callers that only read and write.
		looks := !c.looked && lookIsDue(&s.draft, a.ttl)
		if a.number > 0 || looks {
			c.looked = true
			c.callNext(ctx, s)
		}
	case !a.waits && s.turnHasJustEnded():
		// The waiters are about to pass it on. After a hold in between, the next dead one would get a full turn.
	case !s.reserved(): // a lease or a turn has run out
		missed := s.Turn
		s.moveOn()
		if !a.waits {
			return true // otherwise dead waiters could keep a cron job from running
		}
		called, ok := c.callNext(ctx, s)
		if ok && missed.isSet() && s.callsQueue() {
			s.beginTurn(turnAfter(missed.length(), called.needs))
		}
	case s.newTurn && s.marked(): // a foreign holder has left
		c.callNext(ctx, s)
	}

	if s.isFirst(a.number) {
		s.pop()
		return true
	}
	return len(s.TurnList) == 0
}

// lookIsDue reports whether the taker of a free key reads the queue although there is no mark. A far
// waiter can't set one while the record changes in quick succession. So a grant looks if it closely
// follows the last grant or release, once in each second.
//
// Beside a near process that locks in a loop, a waiter with a round trip of 100 ms then gets the key in 2 s instead
// of starving.
func lookIsDue(d *draft, ttl time.Duration) bool {
	if d.clockToken <= d.Token {
		// Tokens don't follow the clock, so one grant in 32 looks. A hash chooses it, since a holder
		// may use up tokens in steps of any size.
		fiveBits := uint64(d.Token) * 0x9e3779b97f4a7c15 >> 59
		return d.exists() && fiveBits == 0
	}
	const second = 1e6 // tokens and Keep are in µs
	sinceGrant := int64(d.clockToken - d.Token)
	// A busy process has released the key with the TTL for which it asks now.
	sinceRelease := d.latest.Add(ttl).UnixMicro() - d.Keep

	busy := min(sinceGrant, sinceRelease) < second/2
	firstInThisSecond := d.clockToken/second != d.Token/second
	return busy && firstInThisSecond
}
