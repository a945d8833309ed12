package cas

import (
	"context"
	"time"
)

// gate is the record that lets a slow waiter write the line. A conditional write never succeeds on
// a record that changes within each of the writer's round trips. So a waiter that is stuck keeps
// later arrivals from joining. The earlier ones are finitely many, and each writes once.
//
// It does the same for a slow call on the record of a busy group of readers.
type gate struct {
	since time.Time // it is closed to callers that arrived after this time
	until time.Time // and opens by itself at this one
}

const (
	gatePrefix = "distmutex-gate/"

	minGateFor = 100 * time.Millisecond
	maxGateFor = 10 * time.Second       // a gate that is closed for longer was written by a wrong clock
	stuckAfter = 250 * time.Millisecond // a caller that loses its races for so long closes the gate
)

// passGate returns the time for which a caller that arrived at the given time must not join. One that
// may join and is stuck closes the gate, or keeps it closed. A gate that can't be read is open.
func (c *call) passGate(ctx context.Context, arrived time.Time, stuck bool) (closed time.Duration) {
	via := c.call(c.op, gatePrefix+digest(c.key))
	s, err := via.readOptional(ctx)
	if err != nil {
		return 0
	}
	g := s.note.gate()
	left := g.until.Sub(s.now)
	if open := left <= 0 || left > maxGateFor; open {
		g.since = s.now
		left = 0
	}
	if left > 0 && arrived.After(g.since) {
		return left
	}

	// Nobody opens the gate early, so it is closed only for a few more races, by any client's clock.
	race := s.took + c.writes.next(s.took)
	length := min(minGateFor+8*race+s.skew(), maxGateFor/2)
	if stuck && left < length/2 {
		g.until = s.now.Add(length)
		s.note = gateNote(g)
		s.keep(length)
		err := via.writeOptional(ctx, s)
		if ignoreConflict(err) == nil { // after a conflict, another caller has closed it
			left = length
		}
	}
	c.gateDue = s.asked.Add(left - length/2)
	return 0
}

// closeGate is passGate for a stuck caller that the gate does not stop. It sends nothing while the gate
// is known to stay closed, since a renewal needs its time for races.
func (c *call) closeGate(ctx context.Context) {
	if time.Now().After(c.gateDue) {
		c.passGate(ctx, time.Time{}, true)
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
