package sim

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

// clockEstimate is what a driver knows of its node's clock: by how much it is ahead of the
// client's, between two bounds.
type clockEstimate struct {
	low, high      time.Duration
	measuredAt     time.Duration // when that was seen
	known          bool
	uncountedUntil time.Duration // it ran ahead: the node does not count until then
}

// observeClock notes the clock that came with an answer, and says whether the node ran
// ahead of what it was before by more than the drift allowance, over a term and
// over the time since.
func (d *driver) observeClock(r reply, sent time.Duration) bool {
	got := d.w.now()
	d.mu.Lock()
	defer d.mu.Unlock()
	own := func(at time.Duration) time.Duration { return at + d.c.plan.Offset }
	low, high := r.clock-own(got), r.clock-own(sent)
	allowed := 2*backend.Drift(maxTTL) + (got-d.watch.measuredAt)/100
	if d.watch.known && low-d.watch.high > allowed {
		d.watch.uncountedUntil = got + quarantineTime
	}
	d.watch.low, d.watch.high, d.watch.measuredAt, d.watch.known = low, high, got, true
	return d.w.plan.Mode == Jump && got < d.watch.uncountedUntil
}

// Clock is for the quorum, which compares the nodes' clocks.
func (d *driver) Clock() (ahead, within time.Duration, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w := &d.watch
	ahead = (w.low + w.high) / 2
	// The quorum adds this to the bubble's clock, not the client's, so tickets would be off by the
	// client's offset. Only plans with readers check the order; the others keep their schedules.
	if d.w.plan.Readers {
		ahead += d.c.plan.Offset
	}
	return ahead, (w.high-w.low)/2 + backend.Drift(maxTTL)/2 + 2*maxClockOffset, w.known && d.w.plan.Clocks
}
