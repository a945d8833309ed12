package move

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// poll is the pause of a waiter for a store that has no Waiter.
const poll = 50 * time.Millisecond

// Wait implements [backend.Waiter]. The caller queues in the old store, unless only the new one keeps
// it out. It always returns a hint: the Acquire that follows finds what that store has granted.
func (b *Backend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := b.validate(want); err != nil {
		return backend.Lease{}, err
	}
	s := b.sides[0]
	if seen, err := s.Inspect(ctx, want.Key); err == nil && !busy(seen, want) {
		if seen, _ = b.sides[1].Inspect(ctx, want.Key); busy(seen, want) {
			s = b.sides[1]
		}
	}
	waiter := s.Waiter()
	if waiter == nil {
		sleep.For(ctx, poll)
		return backend.Lease{Shared: true}, backend.WrapError(ctx, "wait", want.Key, "", ctx.Err())
	}
	got, err := waiter.Wait(ctx, s.own(want))
	return backend.Lease{Key: got.Key, Ticket: string(s.mark) + got.Ticket, Shared: got.Shared && got.TTL == 0}, err
}

// busy reports whether want would have to wait for a key in this state.
func busy(seen backend.Inspection, want backend.Lease) bool {
	return seen.Waiting > 0 || seen.Held && !(want.Reader && seen.Readers > 0)
}

func (s side) issued(ticket string) bool { return ticket != "" && ticket[0] == s.mark }

// own returns l with its ticket as the store has issued it, or without one that the other has.
func (s side) own(l backend.Lease) backend.Lease {
	if s.issued(l.Ticket) {
		l.Ticket = l.Ticket[1:]
	} else {
		l.Ticket = ""
	}
	return l
}
