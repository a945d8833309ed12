package cas

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// The queue of a key is a record of its own, so that waiters don't compete with the holder for the
// lock's record. Exclusion does not depend on the queue: its errors reach no caller, and a waiter
// without a queue entry polls.
//
// queuePrefix is part of the stored format, so all clients must agree on it.
// doc/dev/formats/record.md has the rules.
const (
	queuePrefix = "distmutex-line/"

	maxQueueEntries = 128
	ticketIDLength  = 10
)

// ticket identifies a waiter over all its attempts.
type ticket struct {
	id string

	// number is the waiter's sequence number in the queue: later waiters get larger numbers. It is
	// zero if the waiter has no entry.
	number int64
}

// ticketOf returns the ticket of l, or a new one without a number.
func ticketOf(l backend.Lease) ticket {
	if t := parseTicket(l.Ticket); t.id != "" {
		return t
	}
	if l.Reader {
		return ticket{id: readerIDPrefix + digest(l.Owner)[1:ticketIDLength]}
	}
	return ticket{id: digest(l.Owner)[:ticketIDLength]}
}

// queueEntry is one waiter in the queue.
type queueEntry struct {
	ticket

	// expires is the time after which the waiter is skipped. It is compared with clockReading.now.
	expires time.Time

	timeToTakeKey time.Duration // how long the waiter needs to take the key
}

// queue is the record of a queue as one call has read it. The record's Token field holds the last
// queue number that was assigned to a waiter.
type queue struct {
	*state

	// entries is sorted by number. It leaves out the entries that have expired, were served or were
	// passed over.
	entries []queueEntry
}

// find returns the index of a waiter's entry, or -1.
func (q *queue) find(id string) int {
	return slices.IndexFunc(q.entries, func(e queueEntry) bool { return e.id == id })
}

// findOrAdd returns the index of a waiter's entry, and adds the entry if it is missing. The waiter
// gets its former number back if that number has not had its turn yet. Otherwise the new entry
// comes last, with a number of at least next. ok is false if the queue is full.
func (q *queue) findOrAdd(id string, next, former int64) (i int, ok bool) {
	if i := q.find(id); i >= 0 {
		return i, true
	}
	if len(q.entries) >= maxQueueEntries {
		return 0, false
	}
	stillToCome := former >= max(next, 1) && former <= int64(q.Token)
	if stillToCome {
		i, stillThere := slices.BinarySearchFunc(q.entries, former, func(e queueEntry, n int64) int { return cmp.Compare(e.number, n) })
		// Insert the entry at its former position, or reuse the former entry if it is still there.
		// A reused entry gets the new id, so the former attempt's Release, which is still in
		// flight, will not remove it.
		if !stillThere {
			q.entries = slices.Insert(q.entries, i, queueEntry{})
		}
		q.entries[i].ticket = ticket{id, former}
		return i, true
	}
	number := max(int64(q.Token)+1, next)
	q.Token = min(backend.Token(number), backend.MaxToken)
	q.entries = append(q.entries, queueEntry{ticket: ticket{id, int64(q.Token)}})
	return len(q.entries) - 1, true
}

// splitAround returns the number of a waiter's entry, and the entries before and after it. It skips
// entries with a number below next. A waiter without an entry has the number zero, and comes last.
func (q *queue) splitAround(id string, next int64) (ahead []queueEntry, own int64, behind []queueEntry) {
	for _, e := range q.entries {
		switch {
		case e.number < next: // it was served or passed over
		case e.id == id:
			own = e.number
		case own == 0:
			ahead = append(ahead, e)
		default:
			behind = append(behind, e)
		}
	}
	return ahead, own, behind
}

// queueCall returns the call through which c reads and writes the queue of its key.
func (c *call) queueCall() *call {
	if c.queue == nil {
		c.queue = c.newCall(c.op, queuePrefix+digest(c.key))
	}
	return c.queue
}

// readQueue returns the queue of the lock whose state is given.
func (c *call) readQueue(ctx context.Context, lock *state) (*queue, error) {
	s, err := c.queueCall().readOptional(ctx)
	if err != nil {
		return nil, err
	}
	entries := slices.DeleteFunc(s.note.entries(), func(e queueEntry) bool {
		// The lock's record stores the next queue number to serve, so a waiter that was served need
		// not remove its entry.
		served := e.number < lock.next
		ended := !e.expires.After(s.now)
		return served || ended
	})
	return &queue{state: s, entries: entries}, nil
}

func (c *call) writeQueue(ctx context.Context, q *queue) error {
	q.note = queueNote(q.entries)
	q.markUsedFor(queueEntryLife)
	return c.queueCall().writeOptional(ctx, q.state)
}

// startNextTurn reads the queue, reserves the free key for the first waiter, and returns that
// waiter's entry. If nobody waits, it removes the queue stub from s. If the queue can't be read,
// the key stays reserved for the number in the stub, whether or not a waiter has that number.
func (c *call) startNextTurn(ctx context.Context, s *state) (called queueEntry, ok bool) {
	// Spend at most half of the remaining time on reading the queue, so that the caller still has
	// time to write the lock's record.
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	q, err := c.readQueue(ctx, s)
	if err == nil {
		return q.giveTurnToFirst(s)
	}
	if s.next == 0 { // nobody has ever had a queue entry
		s.removeQueueStub()
	}
	return queueEntry{}, false
}

// giveTurnToFirst reserves the free key for the first waiter in q, and returns that waiter's entry.
// If q is empty, it removes the lock's queue stub and returns false.
func (q *queue) giveTurnToFirst(lock *state) (called queueEntry, ok bool) {
	if len(q.entries) == 0 {
		lock.removeQueueStub()
		return queueEntry{}, false
	}
	lock.setQueueStub(q.entries[0].number)
	lock.free()
	return q.entries[0], true
}
