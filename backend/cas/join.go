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
	minRoom       = 4 // for readers, however slow the store is
	maxGatePauses = 4 // of one read; then the reader is refused
	racesToClose  = 4 // a call that has lost so many races for a group, and is stuck, closes the gate
)

// joiner is what a reader's Acquire or Wait knows about the others that want the key.
type joiner struct {
	me, id  string // the digest of its owner, and the id of its ticket
	ttl     time.Duration
	arrived time.Time // by state.now
	passed  bool      // it has found the gate open

	// It reads the line once for all its races, since a further read would make it lose the next.
	line    *line // nil if that has failed
	hasRead bool

	// Only readers have been ahead of it since this time, and the mark has had this number.
	stalled   time.Time
	stalledAt int64
}

// joinerOf returns nil unless want is a reader's.
func joinerOf(want backend.Lease, me string) *joiner {
	if !want.Reader {
		return nil
	}
	return &joiner{me: me, id: ticketOf(want).id, ttl: want.TTL}
}

// room returns the number of readers that a record can keep alive. It takes one write at a time,
// for two round trips each, and a reader renews three times in a term.
func (j *joiner) room(roundTrip time.Duration) int {
	return int(min(max(j.ttl/max(6*roundTrip, 1), minRoom), maxReaders))
}

// readAtGate is read, but a new reader that finds a group pauses while the gate is closed.
func (c *call) readAtGate(ctx context.Context) (*state, error) {
	for j, pauses := c.joiner, 0; ; pauses++ {
		s, err := c.read(ctx)
		if err != nil || j == nil || j.passed || !s.shared() || s.reads(j.me) {
			return s, err
		}
		if j.arrived.IsZero() {
			j.arrived = s.now
		}
		closed := c.passGate(ctx, j.arrived, false)
		if j.passed = closed == 0; j.passed || pauses == maxGatePauses {
			return s, nil
		}
		sleep.For(ctx, closed)
	}
}

// loseToGroup notes a conflict on the record of a group. Readers that come and go may change it
// within each round trip of this call, which may be a renewal, so it makes new ones pause.
func (c *call) loseToGroup(ctx context.Context) {
	if c.groupRaces.lose(); c.groupRaces.losses%racesToClose == 0 && c.groupRaces.stuck() {
		c.passGate(ctx, time.Time{}, true)
	}
}

// join reports whether the reader may enter the group of s now. If so, it moves the mark past the
// reader's place.
func (c *call) join(ctx context.Context, s *state) (admitted bool) {
	j, stalled := c.joiner, c.joiner.stalled
	j.stalled = time.Time{}
	defer func() { j.hasRead = j.hasRead && admitted }()

	readers := len(s.readersBut(j.me))
	if readers >= maxReaders || !j.passed || slices.ContainsFunc(s.Queue, func(entry string) bool { return entry != mark }) {
		return false
	}
	if !j.hasRead {
		j.line, _ = c.readLine(ctx, s)
		j.hasRead = true
	}
	if j.line == nil || s.marked() && s.next == 0 { // the mark is all that a writer without a line can set
		return !s.marked() && readers < j.room(s.took)
	}
	ahead, own, behind := j.line.around(j.id, s.next)
	switch {
	case readers >= j.room(min(s.took, j.line.took)), slices.ContainsFunc(ahead, func(p place) bool { return !p.isReader() }):
		return false
	case own == 0: // it must not take the room of those that wait, who may see less of it
		return len(ahead) == 0 || readers+len(ahead) < minRoom
	case len(ahead) > 0: // they go first, unless they have died
		if j.stalled = stalled; stalled.IsZero() || j.stalledAt != s.next {
			j.stalled, j.stalledAt = time.Now(), s.next
		}
		if time.Since(j.stalled) < time.Duration(len(ahead))*turnLength {
			return false
		}
	}
	if s.setMark(own + 1); len(behind) > 0 {
		s.setMark(behind[0].number)
	}
	return true
}

// around returns the number of a waiter's place, and the places that last before and after it, from
// the number next on. A waiter without a place has the number zero, and comes last.
func (l *line) around(id string, next int64) (ahead []place, own int64, behind []place) {
	for _, p := range l.places {
		switch {
		case p.number < next:
		case p.id == id:
			own = p.number
		case !p.until.After(l.now):
		case own == 0:
			ahead = append(ahead, p)
		default:
			behind = append(behind, p)
		}
	}
	return ahead, own, behind
}
