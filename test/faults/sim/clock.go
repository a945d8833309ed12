package sim

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

// clockEstimate is what a driver knows of its node's clock: it is ahead of the client's clock by
// between low and high.
type clockEstimate struct {
	low, high         time.Duration
	measuredAt        time.Duration
	known             bool
	votesIgnoredUntil time.Duration // set when the node's clock has jumped ahead
}

// observeClock updates the estimate of the node's clock from a reply. It reports whether that clock
// has recently jumped ahead, in which case the node's vote must not count. A gain since the last
// clock reading is a jump if it exceeds the drift allowed for one TTL plus the elapsed time.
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
	// Add the client's clock offset. The quorum computes tickets by adding this result to
	// synctest's clock, which lacks that offset. Only plans with readers check the order of
	// tickets. The other plans skip the correction, so that their schedules stay the same.
	if d.w.plan.Readers {
		ahead += d.c.plan.Offset
	}
	return ahead, (w.high-w.low)/2 + backend.Drift(maxTTL)/2 + 2*maxClockOffset, w.known && d.w.plan.Clocks
}
