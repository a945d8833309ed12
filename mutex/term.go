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

// granted is the term of a grant of c.want, which counts from want.Start if the backend does
// not say more.
func (c *lockCall) granted(got backend.Lease) term {
	if got.Start.IsZero() {
		got.Start = c.want.Start
	}
	t := term{lease: c.want, start: c.start}
	t.lease.Start, t.lease.Token = got.Start, got.Token
	t.lease.TTL = min(got.TTL, c.want.TTL)
	moved := got.Start.Sub(c.want.Start)
	t.start.at += moved
	if moved < 0 {
		t.start.slept -= sleptBetween(got.Start, c.want.Start)
	}
	return t
}

// until is the end of validity as of now: a sleep since Start used it up.
func (t *term) until(now moment) time.Duration {
	return t.awake(t.start.at+validityOf(t.lease.TTL), now)
}

// ends is the end of the term itself, likewise.
func (t *term) ends(now moment) time.Duration {
	return t.awake(t.start.at+t.lease.TTL, now)
}

// awake moves end earlier by the time for which the machine was suspended since Start.
func (t *term) awake(end time.Duration, now moment) time.Duration {
	if d := now.slept - t.start.slept; d >= noticed {
		end -= d
	}
	return end
}

// enough says whether what Wait granted can be held at once. Otherwise an
// Acquire confirms it, which starts the term anew.
func (s *Session) enough(t term) bool {
	now := s.meter.now()
	return s.lasts(t, t.until(now)-now.at) && t.ends(now)-now.at >= s.leastForMinHold()
}

// lasts says whether what is left of a term is worth being held.
func (s *Session) lasts(t term, left time.Duration) bool {
	return left > lossMargin && left >= s.least(t)
}

// least is how much of a term has to be left.
func (s *Session) least(t term) time.Duration {
	if s.o.RenewEvery < 0 {
		return validityOf(s.o.TTL) / 2 // it will not get better
	}
	return validityOf(t.lease.TTL) / 4
}

func validityOf(ttl time.Duration) time.Duration { return ttl - backend.Drift(ttl) }
