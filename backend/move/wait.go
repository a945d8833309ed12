package move

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// pollInterval is the pause of a waiter for a store that has no Waiter.
const pollInterval = 50 * time.Millisecond

// Wait implements [backend.Waiter]. The caller queues in the store in which the others do. It always
// returns a hint: the Acquire that follows finds what that store has granted.
func (b *Backend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := b.validate(want); err != nil {
		return backend.Lease{}, err
	}
	store := b.surveyKey(ctx, want.Key).storeToWaitIn(b.lastGranter(want.Ticket))
	s := b.stores[store]
	waiter := s.Waiter()
	if waiter == nil {
		sleep.For(ctx, pollInterval)
		return backend.Lease{Shared: true}, backend.WrapError(ctx, "wait", want.Key, "", ctx.Err())
	}
	// A rank means something only to its own store, so its lowest bit says which that is.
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
		got.Ticket = "" // a grant repeats its request, and a rank is only for Wait
	}
	return backend.Lease{Key: got.Key, Ticket: s.encodeTicket(got), Shared: got.Shared && got.TTL == 0}, err
}

// A ticket is the mark of a store, one of these letters for the result of its Wait, and its own ticket.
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

// lastGranter returns the store that has granted the key in the caller's last Wait, or noStore.
func (b *Backend) lastGranter(ticket string) int {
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

// withOwnTicket returns l with its ticket as the store has issued it, or without one that the other has.
func (s memberStore) withOwnTicket(l backend.Lease) backend.Lease {
	if s.hasIssued(l.Ticket) {
		l.Ticket = l.Ticket[2:]
	} else {
		l.Ticket = ""
	}
	return l
}
