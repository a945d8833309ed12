package sim

import (
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/redismodel"
)

// This file implements read locks on a node, by the rules of doc/dev/parts/quorum.md. Callers must
// hold n.mu.

// revokedReadersClientID is the client number of the placeholder owner that keeps a lock after its
// readers were revoked.
const revokedReadersClientID = -1

// treatsAsReader reports whether the node treats the owner as a reader.
func (n *node) treatsAsReader(o owner) bool { return n.supportsReaders && n.w.isReader(o) }

// acquireShared finishes an acquire request of a reader.
func (n *node) acquireShared(o owner, want backend.Lease, hint backend.Token, term time.Duration, r reply) reply {
	l, q := n.lock(o.key), n.queue(o.key)
	repair := want.Token > 0 && want.Ticket == ""
	if l.RefusesReader(o, r.clock) || l.ReadsUntil(o) == 0 && !repair && q.writerAhead(want.Ticket) {
		r.status, r.token, r.shared = statusNo, l.Counter, len(l.Readers()) > 0
		if !l.IsFree() {
			r.timeLeft = l.Ends - r.clock
		}
		return r
	}
	n.checkNotReleased(o)
	if q.drop(want.Ticket); q.reservedFor == want.Ticket {
		q.reservedFor = ""
	}
	r.token, r.shared = l.GrantShared(o, n.term(term), want.Token, redismodel.Clamp(hint, Stamp(r.clock), maxFloorDistance)), true
	n.save()
	if r.quarantineEnd > 0 {
		r.status = statusQuarantined
	}
	return r
}

// writerAhead reports whether a writer with an earlier ticket is in the queue, or has the lock
// reserved.
func (q *queue) writerAhead(ticket string) bool {
	before := func(other string) bool { return other != "" && !q.readers[other] && compareTickets(other, ticket) < 0 }
	return before(q.reservedFor) || slices.ContainsFunc(q.tickets, before)
}

// mayRead records that the ticket belongs to a reader, and reports whether that reader can go ahead
// without waiting.
func (n *node) mayRead(key int, ticket string) bool {
	q := n.queue(key)
	if q.readers == nil {
		q.readers = make(map[string]bool)
	}
	q.readers[ticket] = true
	if n.lock(key).Holder != noOwner || q.writerAhead(ticket) {
		return false
	}
	q.drop(ticket)
	return true
}

// wakeReaders tells the readers at the head of the queue that it is their turn, unless a writer is
// before them.
func (n *node) wakeReaders(key int) {
	q := n.queue(key)
	for len(q.tickets) > 0 && q.readers[q.tickets[0]] && n.lock(key).Holder == noOwner && !q.writerAhead(q.tickets[0]) {
		n.notifyWaiters(key, wakeUp{ticket: q.tickets[0]})
		q.tickets = q.tickets[1:]
	}
}

// revokeReaders revokes a lock that readers hold.
func (n *node) revokeReaders(key int, token backend.Token) reply {
	l, now := n.lock(key), n.clock()
	if l.ReadersToken != token {
		return reply{status: statusFree, clock: now}
	}
	for _, o := range l.Readers() {
		n.forgottenOwners[o] = true
		n.addTombstone(o)
	}
	l.ReplaceReaders(owner{revokedReadersClientID, key, -int(token)})
	n.save()
	return reply{status: statusYes, clock: now, timeLeft: l.Ends - now}
}

// shortenReaderTerms shortens the terms of a client's readers by the given time.
func shortenReaderTerms(l *redismodel.Lock[owner], client int, by time.Duration) {
	for _, o := range l.Readers() {
		if o.client == client {
			was := *l
			l.ReleaseShared(o)
			l.GrantShared(o, redismodel.Term{Now: was.ReadsUntil(o) - by}, 0, 0)
			l.ReadersToken, l.Counter, l.CounterEnds = was.ReadersToken, was.Counter, was.CounterEnds
		}
	}
}

// holdersOf returns the writer or the readers of a lock, with the ends of their terms.
func holdersOf(l *redismodel.Lock[owner]) map[owner]time.Duration {
	if l.Holder != noOwner {
		return map[owner]time.Duration{l.Holder: l.Ends}
	}
	all := make(map[owner]time.Duration)
	for _, o := range l.Readers() {
		all[o] = l.ReadsUntil(o)
	}
	return all
}
