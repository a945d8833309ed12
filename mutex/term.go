package mutex

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

// lossMargin is how long before the end of validity a hold is lost, so that whoever
// listens hears of it in time.
const lossMargin = time.Millisecond

// term is a lease that was granted or renewed, and how long it may be relied on.
type term struct {
	lease backend.Lease
	start moment // lease.Start, with a lower bound of the machine's suspended time until then
}

// termOf is the term of a grant of c.want, which counts from want.Start if the backend does
// not say more.
func (c *lockCall) termOf(got backend.Lease) term {
	if got.Start.IsZero() {
		got.Start = c.want.Start
	}
	t := term{lease: c.want, start: c.start}
	t.lease.Start, t.lease.Token = got.Start, got.Token
	t.lease.TTL = min(got.TTL, c.want.TTL)
	moved := got.Start.Sub(c.want.Start)
	t.start.at += moved
	if moved < 0 {
		t.start.suspended -= suspendedBetween(got.Start, c.want.Start)
	}
	return t
}

// validUntil returns the end of validity: Start + TTL, less the drift, less the time for which the
// machine was suspended since Start.
func (t *term) validUntil(now moment) time.Duration {
	return t.lessSuspension(t.start.at+validityOf(t.lease.TTL), now)
}

// ends is the end of the term itself, likewise.
func (t *term) ends(now moment) time.Duration {
	return t.lessSuspension(t.start.at+t.lease.TTL, now)
}

// lessSuspension moves end earlier by the time for which the machine was suspended since Start.
func (t *term) lessSuspension(end time.Duration, now moment) time.Duration {
	if d := now.suspended - t.start.suspended; d >= minSuspension {
		end -= d
	}
	return end
}

// canHoldAtOnce says whether what Wait granted can be held at once. Otherwise an
// Acquire confirms it, which starts the term anew.
func (s *Session) canHoldAtOnce(t term) bool {
	now := s.clock.now()
	return s.worthHolding(t, now) && t.ends(now)-now.at >= s.leastForMinHold()
}

// worthHolding reports whether enough validity is left to begin a hold.
func (s *Session) worthHolding(t term, now moment) bool {
	left := t.validUntil(now) - now.at
	return left > lossMargin && left >= s.minValidity(t)
}

// minValidity is how much validity a hold needs at its beginning.
func (s *Session) minValidity(t term) time.Duration {
	if s.opts.RenewEvery < 0 {
		return validityOf(s.opts.TTL) / 2 // it is never renewed
	}
	return validityOf(t.lease.TTL) / 4
}

func validityOf(ttl time.Duration) time.Duration { return ttl - backend.Drift(ttl) }
