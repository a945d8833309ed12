package cas

import (
	"context"
	"time"
)

// barrier is a record that pauses new waiters, so that a waiter with high latency can write the
// queue. A conditional write never succeeds on a record that changes within each of the writer's
// round trips. So a waiter whose writes keep conflicting closes the barrier, and callers that
// arrive later don't join the queue. Each earlier caller writes once, and then the queue stops
// changing. A waiter with a round trip of 100 ms that competes with nearby processes then gets the
// key in 3 to 4 s instead of starving.
//
// The barrier also helps a client with high latency to write the lock's record while a busy group
// of readers keeps changing it.
type barrier struct {
	// since is the cut-off time: the barrier stops the callers that arrived after it.
	since time.Time

	// until is when the barrier opens by itself.
	until time.Time
}

const (
	barrierPrefix = "distmutex-gate/"

	minBarrierLength = 100 * time.Millisecond

	// maxBarrierLength is the longest plausible time until a barrier opens. A barrier with more
	// time left was written by a client with a wrong clock, and counts as open.
	maxBarrierLength = 10 * time.Second

	// stuckAfter is how long a caller's writes must keep conflicting before the caller closes the
	// barrier.
	stuckAfter = 250 * time.Millisecond
)

// passBarrier returns how long the barrier stays closed to a caller that arrived at the given time,
// or zero if the caller may pass. A caller that may pass and is stuck closes the barrier to others,
// or keeps it closed. A barrier that can't be read counts as open.
func (c *call) passBarrier(ctx context.Context, arrived time.Time, stuck bool) (closed time.Duration) {
	via := c.newCall(c.op, barrierPrefix+digest(c.key))
	s, err := via.readOptional(ctx)
	if err != nil {
		return 0
	}
	b := s.note.barrier()
	left := b.until.Sub(s.now)
	if open := left <= 0 || left > maxBarrierLength; open {
		b.since = s.now
		left = 0
	}
	if left > 0 && arrived.After(b.since) {
		return left
	}

	// Nobody opens the barrier early, so close it only for as long as a few more retries take, plus
	// the clock skew between clients.
	race := s.roundTrip + c.writeTimes.estimateNext(s.roundTrip)
	length := min(minBarrierLength+8*race+s.skew(), maxBarrierLength/2)
	if stuck && left < length/2 {
		b.until = s.now.Add(length)
		s.note = barrierNote(b)
		s.markUsedFor(length)
		err := via.writeOptional(ctx, s)
		if ignoreConflict(err) == nil { // a conflict means that another caller closed the barrier
			left = length
		}
	}
	c.nextBarrierCheck = s.askedAt.Add(left - length/2)
	return 0
}

// closeBarrier makes new callers pause, so that a call whose writes keep conflicting can succeed.
// It is for calls that never wait at the barrier themselves, such as renewals. It sends nothing
// while the barrier is known to stay closed, since a renewal needs its time for its own writes.
func (c *call) closeBarrier(ctx context.Context) {
	if time.Now().After(c.nextBarrierCheck) {
		c.passBarrier(ctx, time.Time{}, true)
	}
}

// lostRaces counts the consecutive writes of a record that failed with a conflict.
type lostRaces struct {
	losses      int
	firstLossAt time.Time
}

func (r *lostRaces) noteLoss() {
	if r.losses == 0 {
		r.firstLossAt = time.Now()
	}
	r.losses++
}

func (r *lostRaces) stuck() bool { return r.losses > 1 && time.Since(r.firstLossAt) > stuckAfter }
