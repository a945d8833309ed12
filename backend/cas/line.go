package cas

import (
	"context"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Waiters stand in a line, which is a record of its own, so that they don't compete with the holder
// for the lock's record. Exclusion does not depend on the line: its errors reach no caller, and a
// waiter without a place polls. doc/dev/record.md has the rules.
const (
	linePrefix = "distmutex-line/"
	gatePrefix = "distmutex-gate/"

	maxPlaces = 128
	idLength  = 10
)

// ticket identifies a waiter over all its attempts.
type ticket struct {
	id     string
	number int64 // rises with each waiter that joins; zero if it has no place
}

func ticketOf(l backend.Lease) ticket {
	if t := parseTicket(l.Ticket); t.id != "" {
		return t
	}
	if l.Reader {
		return ticket{id: readerSign + digest(l.Owner)[1:idLength]}
	}
	return ticket{id: digest(l.Owner)[:idLength]}
}

// place is one waiter's entry in the line.
type place struct {
	ticket
	until time.Time // by state.now: the waiter is not called later
}

// line is the record of a line as one call has read it.
type line struct {
	*state
	places []place // by number, without those that were served or passed over
}

// find returns the index of a waiter's place, or -1.
func (l *line) find(id string) int {
	return slices.IndexFunc(l.places, func(p place) bool { return p.id == id })
}

// remove takes a waiter's place out, if it has one.
func (l *line) remove(id string) {
	l.places = slices.DeleteFunc(l.places, func(p place) bool { return p.id == id })
}

// lasting returns the places that have not ended by t.
func lasting(all []place, t time.Time) []place {
	return slices.DeleteFunc(slices.Clone(all), func(p place) bool { return !p.until.After(t) })
}

// lineCall returns the call through which c reads and writes the line of its key.
func (c *call) lineCall() *call {
	if c.line == nil {
		c.line = c.call(c.op, linePrefix+digest(c.key))
	}
	return c.line
}

// readLine returns the line of the lock whose state is given.
func (c *call) readLine(ctx context.Context, lock *state) (*line, error) {
	s, err := c.lineCall().readOptional(ctx)
	if err != nil {
		return nil, err
	}
	// A place stays for the length of a turn after its end, so a waiter that gives up finds out
	// whether it was called in its last moment.
	return &line{s, slices.DeleteFunc(s.places(), func(p place) bool {
		return p.number < lock.next || p.until.Add(turnLength).Before(s.now)
	})}, nil
}

func (c *call) writeLine(ctx context.Context, l *line) error {
	l.setPlaces(l.places)
	l.keep(placeLife)
	return c.lineCall().writeOptional(ctx, l.state)
}

// callNext reads the line, and points the mark of a key without an owner at the first waiter other
// than the one with the id gone. If there is none, it removes the mark.
func (c *call) callNext(ctx context.Context, s *state, gone string) {
	if deadline, ok := ctx.Deadline(); ok { // the write of the lock's record must not run out of time
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	l, err := c.readLine(ctx, s)
	switch {
	case err == nil:
		s.callFrom(l, gone)
	case s.next == 0: // nobody has ever had a place
		s.unmark()
	}
}

// callFrom is callNext for a line that was read already.
func (s *state) callFrom(l *line, gone string) {
	if l.latest.After(s.latest) {
		s.latest = l.latest // the turn counts from the later read
	}
	if len(l.places) > 0 {
		s.next = l.places[len(l.places)-1].number + 1
	}
	l.remove(gone)
	// The write takes about as long as the read did.
	if waiting := lasting(l.places, l.now.Add(l.took)); len(waiting) > 0 {
		s.setMark(waiting[0].number)
		s.free()
	} else {
		s.unmark()
	}
}

// inspect returns what s says, with the waiters of its line. A mark whose line is missing or can't
// be read counts as one waiter.
func (c *call) inspect(ctx context.Context, s *state) (backend.Inspection, error) {
	seen := s.inspection()
	if s.marked() {
		l, err := c.readLine(ctx, s)
		if err != nil {
			return seen, ctx.Err()
		}
		if l.version != "" {
			seen.Waiting += len(lasting(l.places, l.now)) - 1
		}
	}
	return seen, nil
}

// gate is the record that lets a slow waiter write the line. A conditional write never succeeds on
// a record that changes within each of the writer's round trips. So a waiter that is stuck keeps
// later arrivals from joining. The earlier ones are finitely many, and each writes once.
type gate struct{ since, until time.Time }

const (
	gateFor    = time.Second
	maxGateFor = 10 * time.Second // a gate that is closed for longer was written by a wrong clock
)

// passGate returns how long a waiter that arrived at the given time must not join the line. One that
// may join and is stuck closes the gate, or keeps it closed.
func (c *call) passGate(ctx context.Context, arrived time.Time, stuck bool) (closed time.Duration) {
	via := c.call(c.op, gatePrefix+digest(c.key))
	s, err := via.readOptional(ctx)
	if err != nil {
		return 0
	}
	g := s.gate()
	left := g.until.Sub(s.now)
	if left <= 0 || left > maxGateFor {
		g.since, left = s.now, 0
	}
	if late := arrived.Sub(g.since); left > 0 && late > 0 {
		return left + min(late/4, gateFor) // they come back one by one, in the order of their arrival
	}
	if length := min(gateFor+8*s.took, maxGateFor/2); stuck && left < length/2 {
		s.setGate(gate{g.since, s.now.Add(length)})
		s.keep(length)
		_ = via.writeOptional(ctx, s) // after a conflict, another waiter has closed it
	}
	return 0
}
