package cas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/absent"
	"github.com/distmutex/distmutex/internal/mask"
	"github.com/distmutex/distmutex/internal/receipt"
	"github.com/distmutex/distmutex/internal/repair"
)

// Options configure a Backend. Nil and zero values mean the defaults. The clients of one store may
// have different options.
type Options struct {
	// Name names the store in errors.
	Name string

	// Timeout limits each call of the store except Scan and Watch. One that takes longer fails with
	// backend.ErrUnavailable. The default is 5 s.
	Timeout time.Duration

	// Poll is the shortest pause of a waiter that polls, at most 500 ms. The pause grows with the
	// age of the hold to 50 times as much, or more if over 50 calls wait. It also grows with the
	// waiter's place in the line, but never exceeds a second. The default is 5 ms.
	Poll time.Duration

	// Retain is how long an unused record is kept, from a minute to backend.MaxPark. A released key
	// counts as used for one more TTL. Clients that write remove unused records in the
	// background, once in each Retain and one client at a time. The default is 10 minutes. If it is
	// negative, records are kept for ever.
	//
	// The tokens of a key whose record was removed continue from the store's clock. So they rise
	// unless that clock is set back by more than Retain.
	Retain time.Duration

	// Report receives the errors of removing unused records, which no caller sees. It must not
	// block. If it is nil, they are dropped.
	Report func(error)

	// Check replaces the self-test, for a store that is known to keep the conditions of writes. A
	// lock then needs no record but its own. [Backend.Check] calls it, and nothing else does. It
	// tests the connection and the rights, and limits its own requests.
	Check func(context.Context) error
}

const minRetain = time.Minute

// Backend keeps locks in a Store. It is safe for concurrent use.
type Backend struct {
	store Store
	opts  Options
	seen  tracker

	guesser  *guesser
	optional optional
	waiters  atomic.Int64 // the calls of Wait in progress

	prober  // see probe.go
	sweeper // see sweep.go
}

var (
	_ backend.Backend     = (*Backend)(nil)
	_ backend.Waiter      = (*Backend)(nil)
	_ backend.Inspector   = (*Backend)(nil)
	_ backend.Describer   = (*Backend)(nil)
	_ backend.Revoker     = (*Backend)(nil)
	_ backend.Transferrer = (*Backend)(nil)
	_ backend.Parker      = (*Backend)(nil)
	_ backend.Lister      = (*Backend)(nil)
	_ backend.Closer      = (*Backend)(nil)
)

// New returns a backend that keeps its locks in s. It sends nothing: the store is probed before
// the first write, or by [Backend.Check]. Bad arguments are a *backend.InvalidError.
func New(s Store, o *Options) (*Backend, error) {
	opts := *cmp.Or(o, &Options{})
	opts.Timeout = cmp.Or(opts.Timeout, 5*time.Second)
	opts.Poll = cmp.Or(opts.Poll, 5*time.Millisecond)
	opts.Retain = cmp.Or(opts.Retain, 10*time.Minute)
	switch {
	case absent.Is(s):
		return nil, &backend.InvalidError{Field: "Store", Reason: "is nil"}
	case opts.Timeout < 0:
		return nil, &backend.InvalidError{Field: "Timeout", Reason: "is negative"}
	case opts.Poll < 0 || opts.Poll > maxPause/2:
		return nil, &backend.InvalidError{Field: "Poll", Reason: fmt.Sprintf("is %v, not from 0 to %v", opts.Poll, maxPause/2)}
	case opts.Retain > 0 && (opts.Retain < minRetain || opts.Retain > backend.MaxPark):
		return nil, &backend.InvalidError{Field: "Retain", Reason: fmt.Sprintf("is %v, not from %v to %v", opts.Retain, minRetain, backend.MaxPark)}
	}
	return &Backend{store: s, opts: opts, guesser: newGuesser(s), prober: newProber()}, nil
}

// maxOvertaken limits the races that one Acquire loses. A far caller may find a busy key free in
// each read, and has to get on to Wait.
const maxOvertaken = 3

// Acquire implements [backend.Backend]. While a free key is reserved for the first waiter, for two
// seconds at most, other owners get ErrHeld. So does a call during which others have taken the key
// three times. A key has room for 48 readers, or fewer if the store is too slow for their renewals.
func (b *Backend) Acquire(ctx context.Context, want backend.Lease) (got backend.Lease, err error) {
	if err := want.Validate(); err != nil {
		return backend.Lease{}, err
	}
	want = want.Started()
	me, c := digest(want.Owner), b.call("acquire", want.Key)
	if got, done, err := c.grantUnread(ctx, me, want); done {
		return got, err
	}
	c.joiner = joinerOf(want, me)
	began, lastToken, overtaken := time.Now(), backend.MaxToken, 0
	err = c.update(ctx, func(s *state) (err error) {
		b.guesser.saw(want.Key, s)
		if s.Owner == me || s.reads(me) {
			overtaken = 0
		} else if s.version != "" && s.Token > lastToken {
			overtaken++
		}
		lastToken = s.Token
		// Those who overtake a reader may be readers too, so it goes on for a while.
		goesOn := overtaken < maxOvertaken || want.Reader && time.Since(began) < maxPause
		if goesOn && c.admit(ctx, s, me, want.TTL, ticketOf(want).number, false) {
			got, err = s.grant(me, want)
			return err
		}
		seen := s.inspection()
		got = backend.Lease{Token: seen.Token, TTL: seen.Left, Shared: s.shared()}
		return backend.ErrHeld
	})
	if err != nil && !errors.Is(err, backend.ErrHeld) {
		return backend.Lease{}, err
	}
	return got, err
}

// Renew implements [backend.Backend].
func (b *Backend) Renew(ctx context.Context, held backend.Lease) error {
	if err := held.Validate(); err != nil {
		return err
	}
	me, c := digest(held.Owner), b.call("renew", held.Key)
	c.urgent = true
	return c.update(ctx, func(s *state) error {
		switch {
		case s.reads(me):
			s.setTerm(me, s.begin(held.TTL))
		case s.heldBy(me):
			s.Term = s.begin(held.TTL)
		default:
			return s.lost(me, held.TTL)
		}
		s.Token = max(s.Token, held.Token)
		return nil
	})
}

// Release implements [backend.Backend].
func (b *Backend) Release(ctx context.Context, held backend.Lease) error {
	if err := held.Validate(); err != nil {
		return err
	}
	found := receipt.Begin(ctx)
	me, c := digest(held.Owner), b.call("release", held.Key)
	c.urgent = true
	m := member{call: c, ticket: ticketOf(held)}
	free := func(s *state) {
		if s.free(); s.marked() {
			c.callNext(ctx, s, m.id)
		}
	}

	// A release begins no term, so it needs no fresh reading of the store's clock. An estimate
	// will do for the next waiter's turn and for the sweep, on which exclusion does not depend.
	if s, ok := b.seen.lastWritten(held.Key); ok && (s.heldBy(me) || len(s.readers) == 1 && s.reads(me)) {
		if !s.latest.IsZero() {
			s.latest = s.latest.Add(time.Since(s.asked))
		}
		s.keep(held.TTL)
		free(&s)
		err := c.write(ctx, &s)
		if err == nil {
			b.guesser.released(held.Key, &s)
		}
		if !errors.Is(err, ErrConflict) {
			return c.fail(ctx, err)
		}
	}
	for {
		var last *state
		err := c.update(ctx, func(s *state) error {
			// A write cancels every Swap of this owner that is still on its way. It would get in the
			// way of a holder or a waiter whose turn it is, so then read says whether there is one.
			last, s.dirty = s, s.dirty || !s.held() && !s.reserved()
			s.keep(held.TTL)
			wasHeld, taken := s.heldBy(me) || s.reads(me), s.held() && !(held.Reader && s.shared())
			// A copy of this call's write would have left a record, and one without this owner.
			notFreedHere := c.copies == noCopy || s.version == "" || s.Owner == me
			if s.Owner == me && !s.isRetired(me) || s.dropReader(me) {
				free(s)
			}
			if wasHeld {
				return nil
			}
			answer := backend.ReleaseAnswer(held, taken)
			switch {
			case notFreedHere:
				found.NoteGone()
			case answer != nil && c.copies == knownCopy:
				return mask.Repeated(answer)
			}
			return answer
		})
		if err != nil || held.Token != 0 || !m.leave(ctx, last) {
			return err
		}
	}
}

// Transfer implements [backend.Transferrer]. A key remembers the last 15 or 16 owners that have
// transferred or were revoked, until its record is removed. An earlier one can acquire the free
// key again, as a new lease with a new token.
func (b *Backend) Transfer(ctx context.Context, from, to backend.Lease) (got backend.Lease, err error) {
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	to = to.Started()
	giver, taker := digest(from.Owner), digest(to.Owner)
	c := b.call("transfer", to.Key)
	c.urgent = true
	err = c.update(ctx, func(s *state) (err error) {
		switch {
		case s.heldBy(giver) && !s.isRetired(taker):
			s.Token = max(s.Token, from.Token)
			s.retire()
		case !s.heldBy(taker):
			return s.lost(taker, to.TTL)
		}
		got, err = s.grant(taker, to)
		return err
	})
	if err != nil {
		return backend.Lease{}, err
	}
	return got, nil
}

// coarseClock is the width of a clock's bounds from which a park ends noticeably late by itself.
const coarseClock = 100 * time.Millisecond

// Park implements [backend.Parker].
func (b *Backend) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	if err := cmp.Or(backend.ValidatePark(held, d), validateHolder(by)); err != nil {
		return err
	}
	me, c := digest(held.Owner), b.call("park", held.Key)
	c.urgent = true
	var endsLate bool
	err := c.update(ctx, func(s *state) error {
		if !s.heldBy(me) {
			return s.lost(me, held.TTL)
		}
		s.Token, s.Park = max(s.Token, held.Token), s.extend(s.Park, s.left.park, d)
		s.describe(held.Token, by)
		endsLate = s.latest.IsZero() || s.latest.Sub(s.earliest) > coarseClock
		return nil
	})
	switch {
	case err != nil:
	case endsLate:
		repair.ReleaseOnTime(ctx)
	default: // a program may park millions of keys
		b.seen.forget(held.Key)
	}
	return err
}

// Describe implements [backend.Describer]. It stores nothing for a reader.
func (b *Backend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	if err := cmp.Or(held.Validate(), validateHolder(by)); err != nil {
		return err
	}
	me := digest(held.Owner)
	return b.call("describe", held.Key).update(ctx, func(s *state) error {
		if s.reads(me) {
			return nil
		}
		if !s.heldBy(me) {
			return backend.ErrLost
		}
		s.describe(held.Token, by)
		return nil
	})
}

// Revoke implements [backend.Revoker]. The owner is refused for as long as [Backend.Transfer] says.
func (b *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	if err := backend.ValidateKey(key); err != nil {
		return 0, err
	}
	var revoked string
	err = b.call("revoke", key).update(ctx, func(s *state) error {
		left = 0
		if revoked != "" && s.isRetired(revoked) && !s.held() {
			return nil // the store applied this call's Swap, and reported a conflict with a copy of it
		}
		if !s.held() || s.holdToken() != token {
			return backend.ErrLost
		}
		if s.Owner == foreignOwner {
			return errForeign
		}
		if left, revoked = s.left.term, s.Owner; !s.isRetired(s.Owner) {
			s.retire()
			s.Park = period{}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return left, nil
}

// Inspect implements [backend.Inspector]. It writes no record. It counts at most 128 waiters, and
// one that has died for up to 30 s. Where the store refuses the line, it counts one waiter if any
// has come during the present hold.
func (b *Backend) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	if err := backend.ValidateKey(key); err != nil {
		return backend.Inspection{}, err
	}
	c := b.call("inspect", key)
	s, err := c.read(ctx)
	if err != nil {
		return backend.Inspection{}, c.fail(ctx, err)
	}
	seen, err := c.inspect(ctx, s)
	if err != nil {
		return backend.Inspection{}, c.fail(ctx, err)
	}
	return seen, nil
}
