package cas

import (
	"context"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// This file decides when a new reader may join the readers that hold a key. Mutual exclusion does
// not depend on these decisions.
const (
	// minGroupCapacity is the number of readers that a group admits however slow the store is.
	minGroupCapacity = 4

	// timeToJoinBeforeWait limits how long a reader's Acquire tries to join other readers if a Wait
	// will follow. It is short, since a session suspects a dead connection after a second.
	timeToJoinBeforeWait = 400 * time.Millisecond

	maxTimeToJoin = 5 * time.Second

	// barrierRecloseInterval is the time after which a reader that can't join closes the barrier
	// again.
	barrierRecloseInterval = 30 * time.Second
)

// joiner is the state of a reader's Acquire or Wait while it tries to join the readers that hold
// the key.
type joiner struct {
	applicant // a copy from the start of the call
	ticketID  string
	giveUpAt  time.Time // when timeToJoin runs out

	// arrived is when the reader reached the barrier, by the same clock as clockReading.now.
	arrived time.Time

	passedBarrier bool // the reader has found the barrier open
	isTryLock     bool // the call is an Acquire that no Wait will follow

	// The reader reads the queue only once for all its retries, since the delay of another read
	// would make its next write conflict too.
	queue        *queue // nil if the read failed
	hasReadQueue bool

	// stall records since when the queue has not advanced. It is set only if the sole reason for
	// the last refusal was that other readers are ahead in the queue.
	stall queueStall
}

// queueStall records since when the queue mark has named the same waiter as next. A long stall
// means that this waiter has died.
type queueStall struct {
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

// readerCapacity returns how many readers can keep their leases alive in one record. A renewal
// conflicts if another renewal succeeds during its write, and gets no priority when it retries. A
// reader renews about three times per TTL, so with this many readers, fewer than half of the writes
// conflict.
func (c *call) readerCapacity(read time.Duration) int {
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

// outOfTime reports whether the reader has to give up, rather than try again after the pause. It is
// always false for a Wait: there the lease's term begins at the last read, so waiting does not use
// it up.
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

// readAndAwaitBarrier reads the lock. If the caller is a new reader and other readers hold the key,
// it first waits until the barrier, which pauses new callers, is open.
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
		// Limit the pause, since the readers may leave before the barrier opens.
		pause := min(closed, maxPause)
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
	// The barrier does not stop renewals, so a reader with high latency may never manage to join.
	// Such a reader leaves the barrier open at intervals, or it would keep all other readers out
	// for ever.
	rests := c.joiner != nil && time.Since(c.groupRaces.firstLossAt)%barrierRecloseInterval > maxTimeToJoin
	if c.groupRaces.stuck() && !rests {
		c.closeBarrier(ctx)
	}
}

// joinGroup reports whether the reader may join the readers that hold s now. If so, it advances the
// queue past the reader's entry.
func (c *call) joinGroup(ctx context.Context, s *state) (admitted bool) {
	j := c.joiner
	lastStall := j.stall
	j.stall = queueStall{}

	// Any item other than queueMark is a waiter from a version of distmutex that has no queue
	// record. All such waiters are writers.
	writerListed := slices.ContainsFunc(s.TurnList, func(item string) bool { return item != queueMark })
	others := len(s.readers.without(j.ownerDigest))
	givesUp := c.groupRaces.losses > 0 && j.outOfTime(0)
	if j.passedBarrier && !givesUp && !writerListed && others < maxReaders {
		if !j.hasReadQueue {
			j.queue, _ = c.readQueue(ctx, s)
		}
		if j.isTryLock && others >= c.readerCapacity(s.roundTrip) && c.writeTimes.outdated() {
			c.measureWrite(ctx)
		}
		admitted = c.tryJoinInQueueOrder(s, others, lastStall)
	}
	j.hasReadQueue = admitted // after a refusal, only a newer queue can change the answer
	return admitted
}

// tryJoinInQueueOrder reports whether the waiters in the queue and the group's capacity allow the
// reader to join now. If so, it advances the queue past the reader's entry. others is the number of
// readers in the group.
func (c *call) tryJoinInQueueOrder(s *state, others int, lastStall queueStall) bool {
	j := c.joiner

	// A queue mark without a number stands for a waiting writer that can't write the queue.
	if j.queue == nil || s.hasQueueMark() && s.next == 0 {
		return !s.hasQueueMark() && others < c.readerCapacity(s.roundTrip)
	}

	// Look for waiting writers in the queue itself. The queue mark in the lock's record is
	// unreliable: a writer with high latency can't set it, and it stays when a writer gives up.
	ahead, own, behind := j.queue.splitAround(j.ticketID, s.next)
	writerAhead := slices.ContainsFunc(ahead, func(e queueEntry) bool { return !e.isReader() })
	full := others >= c.readerCapacity(min(s.roundTrip, j.queue.roundTrip))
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
			j.stall = queueStall{since: time.Now(), markNumber: s.next}
		}
		if time.Since(j.stall.since) < time.Duration(len(ahead))*turnLength {
			return false
		}
	}

	// Advance the queue past this entry. That wakes the next waiter, and keeps this entry from
	// being served again.
	next := own + 1
	if len(behind) > 0 {
		next = behind[0].number
	}
	s.setQueueMark(next)
	return true
}
