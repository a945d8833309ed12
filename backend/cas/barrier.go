package cas

import (
	"context"
	"time"
)

// barrier is the record that lets a slow waiter write the queue. A conditional write never succeeds on
// a record that changes within each of the writer's round trips. So a waiter that is stuck keeps
// later arrivals from joining. The earlier ones are finitely many, and each writes once.
// Beside near processes, a waiter with a round trip of 100 ms then gets the key in 3 to 4 s instead of starving.
//
// The barrier does the same for a slow call on the record of a busy group of readers.
type barrier struct {
	since time.Time // it is closed to callers that arrived after this time
	until time.Time // and opens by itself at this one
}

const (
	barrierPrefix = "distmutex-gate/"

	minBarrierFor = 100 * time.Millisecond
	maxBarrierFor = 10 * time.Second       // a barrier that is closed for longer was written by a wrong clock
	stuckAfter    = 250 * time.Millisecond // a caller that loses its races for so long closes the barrier
)

// passBarrier returns the time for which a caller that arrived at the given time must not join. One that
// may join and is stuck closes the barrier, or keeps it closed. A barrier that can't be read is open.
func (c *call) passBarrier(ctx context.Context, arrived time.Time, stuck bool) (closed time.Duration) {
	via := c.call(c.op, barrierPrefix+digest(c.key))
	s, err := via.readOptional(ctx)
	if err != nil {
		return 0
	}
	b := s.note.barrier()
	left := b.until.Sub(s.now)
	if open := left <= 0 || left > maxBarrierFor; open {
		b.since = s.now
		left = 0
	}
	if left > 0 && arrived.After(b.since) {
		return left
	}

	// Nobody opens the barrier early, so it is closed only for a few more races, by any client's clock.
	race := s.took + c.writes.next(s.took)
	length := min(minBarrierFor+8*race+s.skew(), maxBarrierFor/2)
	if stuck && left < length/2 {
		b.until = s.now.Add(length)
		s.note = barrierNote(b)
		s.keep(length)
		err := via.writeOptional(ctx, s)
		if ignoreConflict(err) == nil { // after a conflict, another caller has closed it
			left = length
		}
	}
	c.barrierDue = s.asked.Add(left - length/2)
	return 0
}

// closeBarrier is passBarrier for a stuck caller that the barrier does not stop. It sends nothing
// while the barrier is known to stay closed, since a renewal needs its time for races.
func (c *call) closeBarrier(ctx context.Context) {
	if time.Now().After(c.barrierDue) {
		c.passBarrier(ctx, time.Time{}, true)
	}
}

// races counts the attempts to write a record that were lost in a row.
type races struct {
	losses    int
	firstLoss time.Time
}

func (r *races) lose() {
	if r.losses == 0 {
		r.firstLoss = time.Now()
	}
	r.losses++
}

func (r *races) stuck() bool { return r.losses > 1 && time.Since(r.firstLoss) > stuckAfter }
