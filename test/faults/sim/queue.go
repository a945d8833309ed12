package sim

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// reservationTTL is how long a node reserves a lock for the waiter whose turn it is.
const reservationTTL = 100 * ms

// queue holds the tickets of a lock's waiters, and the ticket for which the lock is reserved.
type queue struct {
	tickets       []string // in the order in which they will be served
	reservedFor   string
	reservedUntil time.Duration   // measured by the node's clock
	readers       map[string]bool // the tickets that belong to readers
}

// wakeUp is a node's notification to the waiters for a key. Without a ticket, it says that the key
// is free. With a ticket, it says that the lock is reserved for that ticket's waiter. If lookAgain
// is set too, it says only that this waiter is now first in the queue.
type wakeUp struct {
	ticket    string
	lookAgain bool
}

// listener is a client that waits at a node for a release.
type listener struct {
	key    int
	ticket string
	notify func(wakeUp)
}

// notifyWaiters sends x to the key's listeners, except those whose ticket differs from x's. An
// empty ticket matches every ticket. The caller must hold n.mu, as for the queue methods below.
func (n *node) notifyWaiters(key int, x wakeUp) {
	for _, l := range n.waiting {
		if l.key == key && (l.ticket == "" || x.ticket == "" || l.ticket == x.ticket) {
			l.notify(x)
		}
	}
}

func (n *node) removeListener(l *listener) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if i := slices.Index(n.waiting, l); i >= 0 {
		n.waiting = slices.Delete(n.waiting, i, i+1)
	}
}

// compareTickets compares two tickets, and is negative if a comes first. The empty ticket comes
// last.
func compareTickets(a, b string) int {
	if a == "" || b == "" {
		return strings.Compare(b, a)
	}
	x, y := ticketTime(a), ticketTime(b)
	if x != y {
		return int(min(max(x-y, -1), 1))
	}
	return strings.Compare(a, b)
}

func ticketTime(ticket string) int64 {
	text, _, _ := strings.Cut(ticket, "-")
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// Queues tells package quorum whether the node keeps queues.
func (d *driver) Queues() bool { return d.w.plan.Queues }

func (n *node) queue(key int) *queue {
	q := &n.queues[key]
	if q.reservedUntil <= n.clock() {
		q.reservedFor = ""
	}
	return q
}

// admitTicket reports whether the ticket's waiter may take a free lock. It returns false if the
// lock is reserved for an earlier ticket. Otherwise it clears the reservation, and removes the
// ticket from the queue.
func (n *node) admitTicket(key int, ticket string) bool {
	q := n.queue(key)
	if q.reservedFor != "" && compareTickets(q.reservedFor, ticket) < 0 {
		return false
	}
	q.reservedFor = ""
	q.drop(ticket)
	return true
}

func (q *queue) drop(ticket string) {
	q.tickets = slices.DeleteFunc(q.tickets, func(s string) bool { return s == ticket })
}

// reserveLockForFirstWaiter reserves the lock for the first waiter in the queue, and notifies that
// waiter. It returns false if the queue is empty.
func (n *node) reserveLockForFirstWaiter(key int) bool {
	q := n.queue(key)
	if len(q.tickets) == 0 {
		return false
	}
	q.reservedFor, q.reservedUntil = q.tickets[0], n.clock()+reservationTTL
	q.tickets = q.tickets[1:]
	n.notifyWaiters(key, wakeUp{ticket: q.reservedFor})
	n.wakeReaders(key)
	return true
}

// wait handles a Wait request. It replies statusYes if the caller should try to acquire now, and
// otherwise adds the ticket to the queue.
func (n *node) wait(o owner, ticket string) reply {
	r := reply{status: statusNo, clock: n.clock()}
	l, q := n.lock(o.key), n.queue(o.key)
	r.timeLeft = l.Ends - r.clock
	if l.Holder == o || l.ReadsUntil(o) != 0 || l.HasTombstone(o, r.clock) || n.treatsAsReader(o) && n.mayRead(o.key, ticket) {
		r.status = statusYes
		return r
	}
	if l.IsFree() {
		if q.reservedFor == "" && len(q.tickets) > 0 && compareTickets(q.tickets[0], ticket) < 0 {
			n.reserveLockForFirstWaiter(o.key)
		}
		if q.reservedFor == "" || compareTickets(q.reservedFor, ticket) >= 0 {
			q.drop(ticket)
			q.reservedFor, q.reservedUntil = ticket, r.clock+reservationTTL
			r.status = statusYes
			return r
		}
		r.timeLeft = q.reservedUntil - r.clock
	}
	q.drop(ticket)
	q.tickets = append(q.tickets, ticket)
	slices.SortFunc(q.tickets, compareTickets)
	r.queuePosition = slices.Index(q.tickets, ticket)
	return r
}

// leaveQueue takes a ticket out of the queue, and notifies the next waiter.
func (n *node) leaveQueue(key int, ticket string, released bool) {
	q := n.queue(key)
	led := len(q.tickets) > 0 && q.tickets[0] == ticket
	q.drop(ticket)
	if n.lock(key).IsFree() && q.reservedFor == ticket {
		q.reservedFor, released = "", true
	}
	switch {
	case released:
		if !n.reserveLockForFirstWaiter(key) {
			n.notifyWaiters(key, wakeUp{})
		}
	case led && len(q.tickets) > 0:
		n.notifyWaiters(key, wakeUp{q.tickets[0], true})
	}
	n.wakeReaders(key)
}
