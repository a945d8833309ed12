package cas

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// queueEntryLife is the time after which a queue entry ends, unless its waiter renews it.
const queueEntryLife = 30 * time.Second

// queueMember is a call of Acquire, Wait or Release. It takes, renews, uses and gives up its
// lease's entry in the queue.
type queueMember struct {
	*call
	ticket
	lease       backend.Lease
	ownerDigest string

	// formerNumber is the number of a queue entry that the caller has given up, or zero.
	formerNumber int64

	// arrived is when the member began to wait, by the same clock as clockReading.now. It is zero
	// once the member has passed the barrier.
	arrived time.Time

	nextAttempt time.Time // when to try again to take or renew the entry

	// The queue as this member last wrote it.
	ahead       int // the number of entries before its own
	firstNumber int64

	lockWhenFull *state // the lock at the last attempt, if that found the queue full

	checkedQueue bool   // admit has looked for waiters that the lock's record does not mention
	checkedTurn  period // the last turn that checkTurn has left standing

	hasLeft bool // the member has removed its entry

	failures  int // requests for the queue that have failed in a row
	lostRaces     // counts the consecutive conflicts of writes to the queue
}

func newQueueMember(c *call, l backend.Lease) *queueMember {
	return &queueMember{call: c, ticket: ticketOf(l), lease: l, ownerDigest: digest(l.Owner), formerNumber: backend.RankOf(l.Ticket)}
}

// ensureEntry takes or renews a queue entry if that is due, and reports whether it did so.
func (m *queueMember) ensureEntry(ctx context.Context, lock *state) bool {
	if m.number > 0 && m.number < lock.next { // the entry was passed over
		m.number = 0
		m.nextAttempt = time.Time{}
	}
	began := time.Now()
	// A queue that was full may have room now if it has advanced since.
	mayHaveRoom := m.lockWhenFull != nil && m.lockWhenFull.next != lock.next
	if began.Before(m.nextAttempt) && !mayHaveRoom {
		return false
	}
	m.lockWhenFull = nil
	if !m.tryPassBarrier(ctx) {
		return false
	}

	q, err := m.readQueue(ctx, lock)
	if err != nil {
		m.retryLater(err, lock.roundTrip)
		return false
	}
	i, ok := q.findOrAdd(m.id, lock.next, m.formerNumber)
	if !ok {
		m.number = 0
		m.lockWhenFull = lock
		m.nextAttempt = began.Add(queueEntryLife / 3)
		return false
	}
	q.entries[i].expires = q.now.Add(queueEntryLife)
	q.entries[i].timeToTakeKey = neededTurnLength(lock.roundTrip, m.writeTimes.estimateNext(lock.roundTrip))
	q.makesClaim = true
	m.sent = true // from now on, a caller that gives up has to release
	if err := m.writeQueue(ctx, q); err != nil {
		m.retryLater(err, lock.roundTrip)
		return false
	}
	m.noteEntry(q, i)
	// Add jitter, so that waiters that came together don't renew together.
	m.nextAttempt = began.Add(queueEntryLife*2/3 - rand.N(queueEntryLife/6))
	return true
}

// tryPassBarrier reports whether the member may write the queue. If not, it schedules the next
// attempt.
func (m *queueMember) tryPassBarrier(ctx context.Context) bool {
	// A reader that has passed the barrier once is not stopped by it again. Otherwise the reader
	// could wait at a barrier that it has closed itself.
	if m.joiner != nil && m.joiner.passedBarrier {
		m.arrived = time.Time{}
	}
	if m.arrived.IsZero() && !m.stuck() {
		return true
	}
	if closed := m.passBarrier(ctx, m.arrived, m.stuck()); closed > 0 {
		m.nextAttempt = time.Now().Add(closed)
		return false
	}
	m.arrived = time.Time{}
	return true
}

// noteEntry notes that the member has written q, in which its entry has the index i.
func (m *queueMember) noteEntry(q *queue, i int) {
	m.number = q.entries[i].number
	m.failures = 0
	m.losses = 0
	m.ahead = i
	m.firstNumber = q.entries[0].number

	if m.joiner != nil {
		m.joiner.hasReadQueue = false // the joiner's copy of the queue lacks this entry
		m.joiner.passedBarrier = true
	}
}

// retryLater sets the time of the next attempt, after a request for the queue has ended with err.
func (m *queueMember) retryLater(err error, roundTrip time.Duration) {
	if errors.Is(err, ErrConflict) {
		m.noteLoss()
		m.nextAttempt = time.Now().Add(backOff(roundTrip, m.losses))
		return
	}
	pause := 100 * time.Millisecond << min(m.failures, 6)
	m.nextAttempt = time.Now().Add(min(pause, queueEntryLife/6))
	m.failures++
}

// hasTurn reports whether the key is reserved for this member.
func (m *queueMember) hasTurn(lock *state) bool {
	return m.number > 0 && lock.Owner == "" && lock.isFirst(m.number)
}

// leaveQueue gives up a queue entry that has not expired. If the key is reserved for this member,
// it passes the reservation to the next waiter. If it returns true, the caller has to read the
// lock's record again and repeat the call.
func (m *queueMember) leaveQueue(ctx context.Context, lock *state) (again bool) {
	if m.hasLeft && !m.hasTurn(lock) {
		return false
	}
	if m.stuck() {
		m.closeBarrier(ctx)
	}
	q, err := m.readQueue(ctx, lock)
	if err != nil {
		return false
	}
	i := q.find(m.id)
	// Take the queue number from the entry. The caller's ticket may lack the number, since a
	// cancelled Wait does not return it.
	if i >= 0 {
		m.number = q.entries[i].number
		q.entries = slices.Delete(q.entries, i, i+1)
	}
	if m.hasTurn(lock) {
		lock.popFirstWaiter()
		lock.free()
		q.giveTurnToFirst(lock)
		return errors.Is(m.swap(ctx, lock), ErrConflict)
	}

	// Without an entry there is nothing to remove. But if q is dirty, a delayed write may still add
	// an entry, so write the queue to cancel that write.
	if i < 0 && !q.dirty {
		return false
	}
	err = m.writeQueue(ctx, q)
	if errors.Is(err, ErrConflict) {
		m.noteLoss()
		return sleep.For(ctx, backOff(lock.roundTrip, m.losses))
	}
	m.hasLeft = err == nil
	return m.hasLeft // check the lock again: this member's turn may have begun meanwhile
}
