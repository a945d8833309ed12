package lease

import (
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// LossMargin is how long before the end of its validity a hold ends, so that its listeners learn of
// the loss in time.
const LossMargin = time.Millisecond

// Term is a lease that was granted or renewed, and the moment from which its TTL counts.
//
// The end times that its methods return are durations since the start of Config.Clock, like all
// points in time in this package.
type Term struct {
	Lease backend.Lease

	// Start is Lease.Start as a reading of Config.Clock. Its Suspended field is a lower bound on
	// how long the machine had been suspended by then.
	Start clock.Moment
}

// validUntil returns the end of validity: Start + TTL, less the drift, less the time for which the
// machine was suspended since Start.
func (t *Term) validUntil(now clock.Moment) time.Duration {
	return t.Start.After(validityOf(t.Lease.TTL), now)
}

// validFor returns the validity that is left. It is negative after the end.
func (t *Term) validFor(now clock.Moment) time.Duration { return t.validUntil(now) - now.At }

// endsAt returns the end of the term, without the margin for drift. It is earlier if the machine
// was suspended.
func (t *Term) endsAt(now clock.Moment) time.Duration { return t.Start.After(t.Lease.TTL, now) }

// validityOf returns the part of a term that is safe even if the server's clock runs fast.
func validityOf(ttl time.Duration) time.Duration { return ttl - backend.Drift(ttl) }
