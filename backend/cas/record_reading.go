package cas

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// clockReading records what the client's clock and the store's clock showed at one read of a
// record.
type clockReading struct {
	askedAt   time.Time // the local time before the read
	roundTrip time.Duration

	earliest, latest time.Time     // the bounds of the store's clock, as in Entry
	now              time.Time     // the local time, clamped between earliest and latest
	clockToken       backend.Token // the field now as a token; zero if the store has no clock
}

// clockReadingOf returns the clock reading for an entry that the store has just returned. The
// caller sets askedAt and roundTrip.
func clockReadingOf(e Entry) (clockReading, error) {
	if e.Earliest.IsZero() != e.Latest.IsZero() || e.Earliest.After(e.Latest) {
		return clockReading{}, errors.New("the store returned a clock whose Earliest is missing or after its Latest")
	}
	r := clockReading{earliest: e.Earliest, latest: e.Latest}
	now := time.Now().UnixMicro()
	if r.hasClock() {
		// Use the local time, clamped to the bounds of the store's clock. That adds precision to a
		// coarse store clock, so that tokens still rise if a record is lost and created again
		// within one tick.
		now = min(max(now, e.Earliest.UnixMicro()), e.Latest.UnixMicro())
		r.clockToken = tokenAt(now)
	}
	r.now = time.UnixMicro(now)
	return r, nil
}

func (r *clockReading) hasClock() bool { return !r.latest.IsZero() }

// clockUncertainty returns the distance between the bounds of the store's clock.
func (r *clockReading) clockUncertainty() time.Duration { return r.latest.Sub(r.earliest) }

// skew returns the assumed largest difference between the values of r.now on two clients. The
// bounds of the store's clock limit that difference.
func (r *clockReading) skew() time.Duration {
	const most = time.Second
	if !r.hasClock() {
		return most
	}
	return min(r.clockUncertainty(), most)
}

// endOf returns period.Ends for a period that begins at the time of this reading. It counts from
// the upper bound of the store's clock, so the period may end late, but never early.
func (r *clockReading) endOf(length time.Duration) int64 {
	if !r.hasClock() {
		return 0
	}
	return max(r.latest.Add(length).UnixMicro()+1, 1)
}

// tokenAt turns µs since 1970 into a token. It caps the result, so that a clock that is centuries
// off can't use up all tokens.
func tokenAt(micros int64) backend.Token {
	return min(max(backend.Token(micros), 1), backend.MaxToken-backend.MaxToken/8)
}
