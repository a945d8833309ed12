package mutex

import (
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// lossMargin ends a hold shortly before its validity, so that its listeners learn of the loss in time.
const lossMargin = time.Millisecond

// term is a lease that was granted or renewed, and how long it may be relied on.
type term struct {
	lease backend.Lease
	start clock.Moment // lease.Start, with a lower bound of the machine's suspended time until then
}

// validUntil returns the end of validity: Start + TTL, less the drift, less the time for which the
// machine was suspended since Start.
func (t *term) validUntil(now clock.Moment) time.Duration {
	return t.start.After(validityOf(t.lease.TTL), now)
}

// ends returns the end of the term itself, likewise.
func (t *term) ends(now clock.Moment) time.Duration { return t.start.After(t.lease.TTL, now) }

// worthHolding reports whether enough validity is left to begin a hold.
func (o *settings) worthHolding(t term, now clock.Moment) bool {
	left := t.validUntil(now) - now.At
	return left > lossMargin && left >= o.minValidity(t)
}

// minValidity returns how much validity a hold needs at its beginning.
func (o *settings) minValidity(t term) time.Duration {
	if o.RenewEvery < 0 {
		return validityOf(o.TTL) / 2 // it is never renewed
	}
	return validityOf(t.lease.TTL) / 4
}

// leastForMinHold returns how much of its term a hold needs at its beginning, so that MinHold is
// kept even if the process crashes: all of MinHold, or else most of a new term.
func (o *settings) leastForMinHold() time.Duration { return min(o.MinHold, o.TTL/8*7) }

func validityOf(ttl time.Duration) time.Duration { return ttl - backend.Drift(ttl) }
