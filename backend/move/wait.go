package move

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// pollInterval is how long Wait sleeps if the store has no Waiter.
const pollInterval = 50 * time.Millisecond

// Wait implements [backend.Waiter]. The caller queues in the same store as the other waiters. Wait
// always returns a hint, never a grant: the Acquire that follows picks up what that store has
// granted.
func (b *Backend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := b.validate(want); err != nil {
		return backend.Lease{}, err
	}
	store := b.surveyKey(ctx, want.Key).storeToWaitIn(b.lastGrantingStore(want.Ticket))
	s := b.stores[store]
	waiter := s.Waiter()
	if waiter == nil {
		sleep.For(ctx, pollInterval)
		return backend.Lease{Shared: true}, backend.WrapError(ctx, "wait", want.Key, "", ctx.Err())
	}
	// A rank (a saved queue position) is valid only in the store that issued it, so we keep that
	// store's index in the rank's lowest bit.
	rank := backend.RankOf(want.Ticket)
	want = s.withOwnTicket(want)
	if rank > 0 && rank&1 == int64(store) {
		want.Ticket = backend.RankTicket(rank >> 1)
	}
	got, err := waiter.Wait(ctx, want)
	if rank := backend.RankOf(got.Ticket); rank > 0 {
		if err != nil {
			return backend.Lease{Key: got.Key, Ticket: backend.RankTicket(rank<<1 | int64(store))}, err
		}
		// The store has merely echoed the request's rank ticket in its grant. Drop the ticket, or
		// the caller would pass it to Acquire, and a rank ticket is valid only in Wait.
		got.Ticket = ""
	}
	return backend.Lease{Key: got.Key, Ticket: s.encodeTicket(got), Shared: got.Shared && got.TTL == 0}, err
}

// A ticket has three parts: the store's ticketPrefix, one of these letters for the result of the
// store's Wait, and the store's own ticket.
const (
	ticketGranted = 'g'
	ticketHinted  = 'h'
)

func (s memberStore) encodeTicket(got backend.Lease) string {
	if got.TTL > 0 {
		return string([]byte{s.ticketPrefix, ticketGranted}) + got.Ticket
	}
	return string([]byte{s.ticketPrefix, ticketHinted}) + got.Ticket
}

// lastGrantingStore returns the store that has granted the key in the caller's last Wait, or
// noStore.
func (b *Backend) lastGrantingStore(ticket string) int {
	for i, s := range b.stores {
		if s.hasIssued(ticket) && ticket[1] == ticketGranted {
			return i
		}
	}
	return noStore
}

func (s memberStore) hasIssued(ticket string) bool {
	return len(ticket) >= 2 && ticket[0] == s.ticketPrefix
}

// withOwnTicket returns l with its ticket in the form in which this store issued it. It drops a
// ticket that this store did not issue.
func (s memberStore) withOwnTicket(l backend.Lease) backend.Lease {
	if s.hasIssued(l.Ticket) {
		l.Ticket = l.Ticket[2:]
	} else {
		l.Ticket = ""
	}
	return l
}
