package cas

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

// queueEntryLife is the time after which a queue entry ends, unless its waiter renews it.
const queueEntryLife = 30 * time.Second

// member takes, renews and gives up one entry in a queue.
type member struct {
	*call
	ticket
	rank    int64     // the number of a queue entry that its caller has given up; or zero
	arrived time.Time // when it began to wait, by reading.now; zero once it has passed the barrier
	due     time.Time // when it next tries to take or renew the entry

	// The queue as this member last wrote it.
	ahead int   // the number of entries before its own
	first int64 // the number of the first entry

	full   bool  // the queue was full
	fullAt int64 // the lock's next number at that time

	hasLeft bool // it has removed its entry

	failures int // requests for the queue that have failed in a row
	races        // lost to others who wrote the queue first
}

// keepEntry takes or renews a queue entry if that is due, and reports whether it has.
func (m *member) keepEntry(ctx context.Context, lock *state) bool {
	if m.number > 0 && m.number < lock.next { // it was passed over
		m.number = 0
		m.due = time.Time{}
	}
	began := time.Now()
	mayHaveRoom := m.full && m.fullAt != lock.next // a full queue has moved
	if began.Before(m.due) && !mayHaveRoom {
		return false
	}
	m.full = false
	if !m.getPastBarrier(ctx) {
		return false
	}

	q, err := m.readQueue(ctx, lock)
	if err != nil {
		m.retryLater(err, lock.took)
		return false
	}
	i, ok := q.findOrAdd(m.id, lock.next, m.rank)
	if !ok {
		m.number = 0
		m.full = true
		m.fullAt = lock.next
		m.due = began.Add(queueEntryLife / 3)
		return false
	}
	q.entries[i].until = q.now.Add(queueEntryLife)
	q.entries[i].needs = turnNeeded(lock.took, m.writes.next(lock.took))
	q.claims = true
	m.sent = true // from now on, a caller that gives up has to release
	if err := m.writeQueue(ctx, q); err != nil {
		m.retryLater(err, lock.took)
		return false
	}
	m.noteEntry(q, i)
	m.due = began.Add(queueEntryLife*2/3 - rand.N(queueEntryLife/6)) // waiters that came together must not renew together
	return true
}

// getPastBarrier reports whether the member may write the queue. If not, it sets the next attempt.
func (m *member) getPastBarrier(ctx context.Context) bool {
	if m.joiner != nil && m.joiner.passed { // a reader passes only once, since it may have closed the barrier itself
		m.arrived = time.Time{}
	}
	if m.arrived.IsZero() && !m.stuck() {
		return true
	}
	if closed := m.passBarrier(ctx, m.arrived, m.stuck()); closed > 0 {
		m.due = time.Now().Add(closed)
		return false
	}
	m.arrived = time.Time{}
	return true
}

// noteEntry notes that the member has written q, in which its entry has the index i.
func (m *member) noteEntry(q *queue, i int) {
	m.number = q.entries[i].number
	m.failures = 0
	m.losses = 0
	m.ahead = i
	m.first = q.entries[0].number

	if m.joiner != nil {
		m.joiner.hasRead = false // its copy of the queue lacks this entry
		m.joiner.passed = true
	}
}

// retryLater sets the time of the next attempt, after a request for the queue has ended with err.
func (m *member) retryLater(err error, roundTrip time.Duration) {
	if errors.Is(err, ErrConflict) {
		m.lose()
		m.due = time.Now().Add(backOff(roundTrip, m.losses))
		return
	}
	pause := 100 * time.Millisecond << min(m.failures, 6)
	m.due = time.Now().Add(min(pause, queueEntryLife/6))
	m.failures++
}

// isCalled reports whether the key is reserved for this member.
func (m *member) isCalled(lock *state) bool {
	return m.number > 0 && lock.Owner == "" && lock.isFirst(m.number)
}

// leave gives up a queue entry that has not ended by itself, and passes its turn on. It reports whether the
// caller has to read the lock, and then call leave again.
func (m *member) leave(ctx context.Context, lock *state) (again bool) {
	if m.hasLeft && !m.isCalled(lock) {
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
	if i >= 0 { // a Wait that was cancelled has returned no ticket with the number
		m.number = q.entries[i].number
	}
	q.remove(m.id)
	if m.isCalled(lock) {
		lock.pop()
		lock.free()
		q.callFirst(lock)
		return errors.Is(m.swap(ctx, lock), ErrConflict)
	}

	// The queue is dirty if a write that takes a queue entry may still arrive.
	if i < 0 && !q.dirty {
		return false
	}
	err = m.writeQueue(ctx, q)
	if errors.Is(err, ErrConflict) {
		m.lose()
		return sleep.For(ctx, backOff(lock.took, m.losses))
	}
	m.hasLeft = err == nil
	return m.hasLeft // check the lock again: this member's turn may have begun meanwhile
}
