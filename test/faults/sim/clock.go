package sim

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

// clockEstimate is a driver's estimate of its node's clock. The node's clock is ahead of the
// client's clock by at least low and at most high.
type clockEstimate struct {
	low, high         time.Duration
	measuredAt        time.Duration
	known             bool
	votesIgnoredUntil time.Duration // set when the node's clock has jumped ahead
}

// observeClock updates the estimate of the node's clock from a reply. It reports whether that clock
// has recently jumped ahead, in which case the node's vote must not count. The clock has jumped if,
// since the last reading, it has gained more on the client's clock than drift explains. Drift is
// allowed for one TTL, and for the time between the two readings.
func (d *driver) observeClock(r reply, sent time.Duration) bool {
	got := d.w.now()
	d.mu.Lock()
	defer d.mu.Unlock()
	own := func(at time.Duration) time.Duration { return at + d.c.plan.Offset }
	low, high := r.clock-own(got), r.clock-own(sent)
	allowed := 2*backend.Drift(maxTTL) + (got-d.watch.measuredAt)/100
	if d.watch.known && low-d.watch.high > allowed {
		d.watch.votesIgnoredUntil = got + quarantineTime
	}
	d.watch.low, d.watch.high, d.watch.measuredAt, d.watch.known = low, high, got, true
	return d.w.plan.Mode == Jump && got < d.watch.votesIgnoredUntil
}

// Clock returns the estimate of the node's clock, so that the quorum can compare the nodes' clocks.
func (d *driver) Clock() (ahead, within time.Duration, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w := &d.watch
	ahead = (w.low + w.high) / 2
	// In plans with readers, add the client's clock offset. The quorum computes tickets by adding
	// ahead to synctest's clock, which lacks that offset. The other plans don't check the order of
	// tickets, and skip the correction so that their schedules stay the same.
	if d.w.plan.Readers {
		ahead += d.c.plan.Offset
	}
	return ahead, (w.high-w.low)/2 + backend.Drift(maxTTL)/2 + 2*maxClockOffset, w.known && d.w.plan.Clocks
}
