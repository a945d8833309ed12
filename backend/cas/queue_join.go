package cas

import (
	"context"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// This file decides when a reader joins a group. Exclusion does not depend on it.
const (
	minCapacity = 4 // of a group, however slow the store is

	joinBeforeWait = 400 * time.Millisecond // short, since a session suspects a dead connection after a second
	maxTimeToJoin  = 5 * time.Second
	joinAgainAfter = 30 * time.Second // a reader that can't get in closes the barrier again after this time
)

// joiner is what a reader's Acquire or Wait knows about the others that want the key.
type joiner struct {
	applicant           // as it was when the call began
	id        string    // of its ticket
	giveUp    time.Time // the end of timeToJoin
	arrived   time.Time // by reading.now
	passed    bool      // it has found the barrier open
	onlyTries bool      // it is an Acquire that no Wait will follow

	// It reads the queue once for all its races, since a further read would make it lose the next.
	queue   *queue // nil if that has failed
	hasRead bool

	stall stall // zero unless the last refusal was only for the readers ahead
}

// stall records since when the mark has had the same number. A long stall means that the waiter with that number has died.
type stall struct {
	since  time.Time
	number int64 // of the mark
}

// joinerOf returns nil unless want is a reader's.
func joinerOf(ctx context.Context, want backend.Lease, a applicant) *joiner {
	if !want.Reader {
		return nil
	}
	j := &joiner{applicant: a, id: ticketOf(want).id, passed: a.number > 0}
	j.onlyTries = !a.waits && !backend.WillWait(ctx)
	j.giveUp = time.Now().Add(j.timeToJoin())
	return j
}

// capacity returns the number of readers that a record can keep alive. A renewal loses its race if another
// succeeds during its write, and has no priority in the next. A reader renews about three times in a
// term, so at this number a race is lost less than half of the time.
func (c *call) capacity(read time.Duration) int {
	readers := c.joiner.ttl / (8 * max(read, c.writes.usual(), 1))
	return int(min(max(readers, minCapacity), maxReaders))
}

// timeToJoin returns the time for which a reader's Acquire competes with other readers. Its term is running,
// and the rest has to be enough for a renewal.
func (j *joiner) timeToJoin() time.Duration {
	if j.onlyTries {
		return min(j.ttl/2, maxTimeToJoin)
	}
	return min(j.ttl/2, joinBeforeWait)
}

// outOfTime reports whether the reader has to give up, rather than try again after the pause. A Wait never
// has to, since its term begins at its last read.
func (j *joiner) outOfTime(pause time.Duration) bool {
	return !j.waits && time.Until(j.giveUp) <= pause
}

// arrival returns the time at which the reader counts as having come to the barrier. A Wait follows an Acquire that
// has run out of time, and keeps that Acquire's place.
func (j *joiner) arrival(s *state) time.Time {
	if j.waits {
		return s.now.Add(-joinBeforeWait)
	}
	return s.now
}

// readAtBarrier reads the lock. If the caller is a new reader and finds a group, it first waits until the barrier is open.
func (c *call) readAtBarrier(ctx context.Context) (*state, error) {
	j := c.joiner
	if j == nil || j.passed {
		return c.read(ctx)
	}
	for {
		s, err := c.read(ctx)
		if err != nil || !s.shared() || s.reads(j.me) {
			return s, err
		}
		if j.arrived.IsZero() {
			j.arrived = j.arrival(s)
		}
		closed := c.passBarrier(ctx, j.arrived, false)
		j.passed = closed == 0
		pause := min(closed, maxPause) // the group may end meanwhile
		if j.passed || j.outOfTime(pause) {
			return s, nil
		}
		sleep.For(ctx, pause)
	}
}

// loseToGroup notes a conflict on the record of a group. Readers that come and go may change it
// within each round trip of this call, which may be a renewal, so it makes new ones pause.
func (c *call) loseToGroup(ctx context.Context) {
	c.groupRaces.lose()
	// No barrier stops renewals, so a distant reader may never get in. It takes breaks, or it would keep
	// all other readers out for good.
	rests := c.joiner != nil && time.Since(c.groupRaces.firstLoss)%joinAgainAfter > maxTimeToJoin
	if c.groupRaces.stuck() && !rests {
		c.closeBarrier(ctx)
	}
}

// join reports whether the reader may enter the group of s now. If so, it moves the mark past the
// reader's queue entry.
func (c *call) join(ctx context.Context, s *state) (admitted bool) {
	j := c.joiner
	lastStall := j.stall
	j.stall = stall{}

	// A waiter of a client that predates the queue record is a writer.
	writerListed := slices.ContainsFunc(s.TurnList, func(item string) bool { return item != mark })
	others := len(s.readers.without(j.me))
	givesUp := c.groupRaces.losses > 0 && j.outOfTime(0)
	if j.passed && !givesUp && !writerListed && others < maxReaders {
		if !j.hasRead {
			j.queue, _ = c.readQueue(ctx, s)
		}
		if j.onlyTries && others >= c.capacity(s.took) && c.writes.outdated() {
			c.measureWrite(ctx)
		}
		admitted = c.passQueue(s, others, lastStall)
	}
	j.hasRead = admitted // after a refusal, only a newer queue can change the answer
	return admitted
}

// passQueue is the part of join that depends on the queue. others is the number of readers in the group.
func (c *call) passQueue(s *state, others int, lastStall stall) bool {
	j := c.joiner

	// A writer that can't write the queue sets a mark without a number.
	if j.queue == nil || s.marked() && s.next == 0 {
		return !s.marked() && others < c.capacity(s.took)
	}

	// Find waiting writers in the queue, and not by the mark. A distant writer can't set the mark, and the mark
	// stays when a writer gives up.
	ahead, own, behind := j.queue.around(j.id, s.next)
	writerAhead := slices.ContainsFunc(ahead, func(e queueEntry) bool { return !e.isReader() })
	full := others >= c.capacity(min(s.took, j.queue.took))
	if writerAhead || full {
		return false
	}
	if own == 0 { // it must not displace waiting readers, whose estimate of the capacity may be lower
		return len(ahead) == 0 || others+len(ahead) < minCapacity
	}
	if len(ahead) > 0 { // they go first, unless they have died
		j.stall = lastStall
		if lastStall.since.IsZero() || lastStall.number != s.next {
			j.stall = stall{since: time.Now(), number: s.next}
		}
		if time.Since(j.stall.since) < time.Duration(len(ahead))*turnLength {
			return false
		}
	}

	// Move the mark past this entry. That wakes the next waiter, and this entry gets no further turn.
	next := own + 1
	if len(behind) > 0 {
		next = behind[0].number
	}
	s.setMark(next)
	return true
}
