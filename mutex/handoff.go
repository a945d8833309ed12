package mutex

import (
	"cmp"
	"time"

	"github.com/distmutex/distmutex/backend"
)

const (
	// bargingWindow is how long the first goroutine in line has to have waited before the
	// lease is passed to it directly. Until then the gate is open while it wakes, and a
	// goroutine that comes just then may pass first: to wake one often takes longer than a
	// lock is held. sync.Mutex has the same rule with a millisecond, which is less fair.
	bargingWindow = 200 * time.Microsecond

	// yieldFor is how long the session does not ask for a key after its goroutines have had
	// it for Options.HandOver. Another process that was notified of the release needs a round
	// trip to get it.
	yieldFor = time.Millisecond
)

// cohort is what the holds of one lease share. Goroutines of a session hold it one after the
// other, each with a token of its own, and only the last one releases it (Dice, Marathe,
// Shavit, "Lock Cohorting", PPoPP 2012).
//
// The grant has one token. At the first hand-over, reserveTokens gets a range of unused ones, and
// holds take theirs from it without a request. Later grants are above the range.
type cohort struct {
	since  time.Duration // when the backend granted the lease
	next   backend.Token // the first token that no hold has had; zero: the backend has no tokens
	timer  *leaseTimer
	raises int // how often more tokens were asked for
}

// nextToken takes the next token.
func (c *cohort) nextToken() backend.Token {
	token := c.next
	if token > 0 {
		c.next++
	}
	return token
}

// handOff passes the lease, whose hold has just ended, to another goroutine of the session: to
// the first that waits or, if none does and linger is not zero, to one that comes within that
// time. If it does neither, h.leaseState stays owed, and Unlock releases it. h.mu is held.
func (h *Hold) handOff(now moment, linger time.Duration) {
	s := h.s
	switch {
	case s.opts.HandOver < 0, s.opts.MinHold > 0: // the options rule it out
		return
	case h.calling: // a call for this owner is in progress, and the next holder's would overlap it
		return
	case h.described: // Inspect would name this holder for the next one too
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g := h.gate
	first, handOverLeft := g.first(), s.opts.HandOver-(now.at-h.cohort.since)
	switch {
	case s.closed.Load() || first == nil && linger == 0 || !s.worthHolding(h.term, now):
	case handOverLeft <= 0:
		g.yield = true
	case first == nil:
		h.leaseState = kept
		g.keep(h)
		h.schedule(min(linger, handOverLeft, h.term.validUntil(now)-now.at-s.minValidity(h.term)))
	case now.at-first.since < bargingWindow:
		h.leaseState = kept
		g.keep(h)
		first.wake()
	default:
		h.leaseState = done
		g.admitNext(h)
		s.forgetLocked(h)
	}
}

// endLinger releases the lease that nobody came for. If somebody did or is about to, or Close,
// it does nothing. h.mu is held.
func (h *Hold) endLinger() {
	s := h.s
	s.mu.Lock()
	mine := h.gate != nil && h.gate.reusable == h && h.gate.first() == nil
	if mine {
		s.takeKept(h.gate)
		s.work++ // before Close looks
	}
	s.mu.Unlock()
	if mine {
		h.leaseState = inBackground
		s.releaseLater(h.baseContext(), h.term.lease, nil)
		s.finishWork()
	}
}

// takeOver makes a hold of the lease that was left at the gate. If the lease is not good enough,
// the hold is nil, and the lease is given back before the next attempt.
func (c *lockCall) takeOver() (*Hold, error) {
	t, shared := c.previous.term, c.previous.cohort // they don't change after the end of a hold
	c.previous = nil
	c.noteGrant(t)
	good := shared.next <= t.lease.Token || c.reserveTokens(&t, &shared)
	now := c.s.clock.now()
	if !good || t.validUntil(now)-now.at <= lossMargin {
		return nil, c.cancelled()
	}
	return c.newHold(now, now.at+c.s.opts.MaxHold, t, shared)
}

// reserveTokens gets the lease more tokens, four times as many each time, up to 4096.
//
// If the key was lost, the same call is granted it anew, and tokens below may be
// another's: within the old validity too, where somebody deleted the key by hand.
// So got.First is the lowest token that is safe to use.
func (c *lockCall) reserveTokens(t *term, shared *cohort) bool {
	ctx := c.untilClosed()
	defer ctx.Cancel(nil)
	c.calledAt = time.Since(c.s.clock.base)
	if t := c.startPatienceTimer(ctx); t != nil {
		defer t.Stop()
	}
	want := t.lease
	want.Token += 16 << min(2*shared.raises, 8)
	got, err := c.s.backend.Acquire(ctx, want)
	if err != nil || got.Token < want.Token {
		return false
	}
	shared.raises++
	shared.next = max(shared.next, cmp.Or(got.First, got.Token))
	t.lease.Token = got.Token
	c.want = t.lease
	return true
}
