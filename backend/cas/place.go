package cas

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

const (
	placeLife  = 30 * time.Second       // a place ends after this time, unless its waiter renews it
	stuckAfter = 250 * time.Millisecond // a waiter that can't write the line for so long closes the gate
)

// member takes, renews and gives up one place in a line.
type member struct {
	*call
	ticket
	arrived time.Time // by state.now; zero once it has passed the gate
	due     time.Time // of its next attempt to take or renew the place

	// The line as this member last wrote it.
	ahead int   // the number of places before its own
	first int64 // the number of the first place

	full   bool  // the line had no room
	fullAt int64 // state.next at that time
	left   bool  // it has removed its place

	failures int // requests for the line that have failed in a row
	races        // in which others wrote the line or filled it first
}

// keepPlace takes or renews a place if that is due, and reports whether it has.
func (m *member) keepPlace(ctx context.Context, lock *state) bool {
	if m.number > 0 && m.number < lock.next { // it was passed over
		m.number, m.due = 0, time.Time{}
	}
	began, moved := time.Now(), m.full && m.fullAt != lock.next
	if began.Before(m.due) && !moved {
		return false
	}
	life := placeLife
	if deadline, ok := ctx.Deadline(); ok {
		// The place ends by itself, early enough for the waiter to see its turn and take the key.
		life = min(life, deadline.Sub(began)-m.opts.Poll-3*lock.took)
	}
	if life <= 3*lock.took { // it would end before it is written
		return false
	}
	m.full = false
	if !m.arrived.IsZero() || m.stuck() {
		if closed := m.passGate(ctx, m.arrived, m.stuck()); closed > 0 {
			m.due = time.Now().Add(closed)
			return false
		}
		m.arrived = time.Time{}
	}
	l, err := m.readLine(ctx, lock)
	if err != nil {
		m.retryLater(err, lock.took)
		return false
	}
	i := l.find(m.id)
	if i < 0 && len(l.places) >= maxPlaces {
		m.number, m.full, m.fullAt, m.due = 0, true, lock.next, began.Add(placeLife/3)
		if moved {
			m.lose()
		}
		return false
	}
	if i < 0 {
		l.Token = min(max(l.Token+1, backend.Token(lock.next)), backend.MaxToken)
		i, l.places = len(l.places), append(l.places, place{ticket: ticket{m.id, int64(l.Token)}})
	}
	l.places[i].until = l.now.Add(life - time.Since(began))
	m.sent, l.claims = true, true
	if err := m.writeLine(ctx, l); err != nil {
		m.retryLater(err, lock.took)
		return false
	}
	m.number, m.failures, m.losses = l.places[i].number, 0, 0
	if m.joiner != nil { // it has to see its place, and needs no gate to get to it
		m.joiner.hasRead, m.joiner.passed = false, true
	}
	ahead := lasting(l.places[:i], l.now)
	if m.ahead, m.first = len(ahead), m.number; m.ahead > 0 {
		m.first = ahead[0].number
	}
	if m.due = began.Add(life); life == placeLife {
		m.due = began.Add(placeLife*2/3 - rand.N(placeLife/6))
	}
	return true
}

// leave gives up a place that has not ended by itself, and passes its turn on. It reports whether to
// read the lock and call it again.
func (m *member) leave(ctx context.Context, lock *state) (again bool) {
	called := func() bool { return m.number > 0 && lock.Owner == "" && lock.isFirst(m.number) }
	if m.left && !called() {
		return false
	}
	if m.stuck() {
		m.passGate(ctx, time.Time{}, true)
	}
	l, err := m.readLine(ctx, lock)
	if err != nil {
		return false
	}
	i := l.find(m.id)
	if i >= 0 {
		m.number = l.places[i].number
	}
	if called() {
		lock.pop()
		lock.free()
		lock.callFrom(l, m.id)
		return errors.Is(m.swap(ctx, lock), ErrConflict)
	}
	if !l.dirty && (i < 0 || !l.places[i].until.After(l.now)) {
		return false
	}
	l.remove(m.id)
	if err = m.writeLine(ctx, l); errors.Is(err, ErrConflict) {
		m.lose()
		return sleep.For(ctx, backOff(lock.took, m.losses))
	}
	m.left = err == nil // but it may have been called meanwhile
	return m.left
}

// retryLater sets the time of the next attempt, after a request for the line has ended with err.
func (m *member) retryLater(err error, roundTrip time.Duration) {
	if errors.Is(err, ErrConflict) {
		m.lose()
		m.due = time.Now().Add(backOff(roundTrip, m.losses))
		return
	}
	m.due = time.Now().Add(min(100*time.Millisecond<<min(m.failures, 6), placeLife/6))
	m.failures++
}

// races counts the attempts to write a record that were lost in a row.
type races struct {
	losses    int
	firstLoss time.Time
}

func (r *races) lose() {
	if r.losses++; r.losses == 1 {
		r.firstLoss = time.Now()
	}
}

func (r *races) stuck() bool { return r.losses > 1 && time.Since(r.firstLoss) > stuckAfter }
