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
	// minGroupCapacity is the number of readers that a group admits however slow the store is.
	minGroupCapacity = 4

	// timeToJoinBeforeWait is short, since a session suspects a dead connection after a second.
	timeToJoinBeforeWait = 400 * time.Millisecond

	maxTimeToJoin = 5 * time.Second

	// barrierRecloseInterval is the time after which a reader that can't join closes the barrier again.
	barrierRecloseInterval = 30 * time.Second
)

// joiner is what a reader's Acquire or Wait knows about the others that want the key.
type joiner struct {
	applicant // a copy from the start of the call
	ticketID  string
	giveUpAt  time.Time // when timeToJoin runs out

	// arrived is when the reader reached the barrier, in terms of reading.now.
	arrived time.Time

	passedBarrier bool // the reader has found the barrier open
	isTryLock     bool // the call is an Acquire that no Wait will follow

	// The reader reads the queue only once for all its races, since another read would make it lose
	// the next race.
	queue        *queue // nil if the read failed
	hasReadQueue bool

	// stall is zero unless the reader was last refused only because other readers are ahead of it.
	stall markStall
}

// markStall records since when the mark has had the same number. A long stall means that the waiter
// with that number has died.
type markStall struct {
	since      time.Time
	markNumber int64
}

// newJoinerIfReader returns a new joiner if want asks for a shared lease, and nil otherwise.
func newJoinerIfReader(ctx context.Context, want backend.Lease, a applicant) *joiner {
	if !want.Reader {
		return nil
	}
	j := &joiner{applicant: a, ticketID: ticketOf(want).id, passedBarrier: a.number > 0}
	j.isTryLock = !a.isWait && !backend.WillWait(ctx)
	j.giveUpAt = time.Now().Add(j.timeToJoin())
	return j
}

// groupCapacity returns how many readers can keep their leases alive in one record. A renewal loses
// its race if another renewal succeeds during its write, and gets no priority in the next race. A
// reader renews about three times in a term, so with this many readers, fewer than half of the
// races are lost.
func (c *call) groupCapacity(read time.Duration) int {
	readers := c.joiner.ttl / (8 * max(read, c.writeTimes.usual(), 1))
	return int(min(max(readers, minGroupCapacity), maxReaders))
}

// timeToJoin returns how long a reader's Acquire may compete with other readers. The lease's term
// is already running, and enough of it has to remain for a renewal.
func (j *joiner) timeToJoin() time.Duration {
	if j.isTryLock {
		return min(j.ttl/2, maxTimeToJoin)
	}
	return min(j.ttl/2, timeToJoinBeforeWait)
}

// outOfTime reports whether the reader has to give up, rather than try again after the pause. A
// Wait never has to, since its term begins at its last read.
func (j *joiner) outOfTime(pause time.Duration) bool {
	return !j.isWait && time.Until(j.giveUpAt) <= pause
}

// arrival returns the time at which the reader counts as having come to the barrier. A Wait follows
// an Acquire that has run out of time, and keeps that Acquire's place.
func (j *joiner) arrival(s *state) time.Time {
	if j.isWait {
		return s.now.Add(-timeToJoinBeforeWait)
	}
	return s.now
}

// readAndAwaitBarrier reads the lock. If the caller is a new reader and finds a group, it first waits
// until the barrier is open.
func (c *call) readAndAwaitBarrier(ctx context.Context) (*state, error) {
	j := c.joiner
	if j == nil || j.passedBarrier {
		return c.read(ctx)
	}
	for {
		s, err := c.read(ctx)
		if err != nil || !s.shared() || s.hasReader(j.ownerDigest) {
			return s, err
		}
		if j.arrived.IsZero() {
			j.arrived = j.arrival(s)
		}
		closed := c.passBarrier(ctx, j.arrived, false)
		j.passedBarrier = closed == 0
		pause := min(closed, maxPause) // the group may end meanwhile
		if j.passedBarrier || j.outOfTime(pause) {
			return s, nil
		}
		sleep.For(ctx, pause)
	}
}

// noteGroupConflict records a conflict on the record of a group. Readers that come and go may
// change that record within each round trip of this call, which may be a renewal. So a call that is
// stuck closes the barrier, to make new readers pause.
func (c *call) noteGroupConflict(ctx context.Context) {
	c.groupRaces.noteLoss()
	// The barrier does not stop renewals, so a distant reader may never manage to join. It leaves
	// the barrier open at intervals, or it would keep all other readers out for ever.
	rests := c.joiner != nil && time.Since(c.groupRaces.firstLoss)%barrierRecloseInterval > maxTimeToJoin
	if c.groupRaces.stuck() && !rests {
		c.closeBarrier(ctx)
	}
}

// joinGroup reports whether the reader may enter the group of s now. If so, it moves the mark past
// the reader's queue entry.
func (c *call) joinGroup(ctx context.Context, s *state) (admitted bool) {
	j := c.joiner
	lastStall := j.stall
	j.stall = markStall{}

	// Items other than the mark are waiters of clients that predate the queue record. All of them
	// are writers.
	writerListed := slices.ContainsFunc(s.TurnList, func(item string) bool { return item != queueMark })
	others := len(s.readers.without(j.ownerDigest))
	givesUp := c.groupRaces.losses > 0 && j.outOfTime(0)
	if j.passedBarrier && !givesUp && !writerListed && others < maxReaders {
		if !j.hasReadQueue {
			j.queue, _ = c.readQueue(ctx, s)
		}
		if j.isTryLock && others >= c.groupCapacity(s.roundTrip) && c.writeTimes.outdated() {
			c.measureWrite(ctx)
		}
		admitted = c.tryJoinInQueueOrder(s, others, lastStall)
	}
	j.hasReadQueue = admitted // after a refusal, only a newer queue can change the answer
	return admitted
}

// tryJoinInQueueOrder is the part of joinGroup that depends on the queue. others is the number of readers in
// the group.
func (c *call) tryJoinInQueueOrder(s *state, others int, lastStall markStall) bool {
	j := c.joiner

	// A writer that can't write the queue sets a mark without a number.
	if j.queue == nil || s.hasQueueMark() && s.next == 0 {
		return !s.hasQueueMark() && others < c.groupCapacity(s.roundTrip)
	}

	// Find waiting writers in the queue, and not by the mark. A distant writer can't set the mark,
	// and the mark stays when a writer gives up.
	ahead, own, behind := j.queue.splitAround(j.ticketID, s.next)
	writerAhead := slices.ContainsFunc(ahead, func(e queueEntry) bool { return !e.isReader() })
	full := others >= c.groupCapacity(min(s.roundTrip, j.queue.roundTrip))
	if writerAhead || full {
		return false
	}
	// A reader without an entry must not displace waiting readers, whose estimate of the capacity
	// may be lower.
	if own == 0 {
		return len(ahead) == 0 || others+len(ahead) < minGroupCapacity
	}
	if len(ahead) > 0 { // the readers ahead go first, unless they have died
		j.stall = lastStall
		if lastStall.since.IsZero() || lastStall.markNumber != s.next {
			j.stall = markStall{since: time.Now(), markNumber: s.next}
		}
		if time.Since(j.stall.since) < time.Duration(len(ahead))*turnLength {
			return false
		}
	}

	// Move the mark past this entry. That wakes the next waiter, and this entry gets no further
	// turn.
	next := own + 1
	if len(behind) > 0 {
		next = behind[0].number
	}
	s.setQueueMark(next)
	return true
}
