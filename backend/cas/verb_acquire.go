package cas

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Acquire implements [backend.Backend]. It also returns ErrHeld in these cases:
//   - The key is free, but reserved for the first waiter, which is another owner. That lasts two
//     seconds at most.
//   - Other owners have taken the key three times during the call.
//   - The caller is a reader, and there is no room for it. A key admits 48 readers, or fewer if the
//     store is too slow for their renewals.
//   - The caller is a reader, and the writes of other readers keep it out for half its TTL, or five
//     seconds.
func (b *Backend) Acquire(ctx context.Context, want backend.Lease) (got backend.Lease, err error) {
	if err := want.Validate(); err != nil {
		return backend.Lease{}, err
	}
	want = want.Started()
	m := newQueueMember(b.newCall("acquire", want.Key), want)
	if s := m.guessState(); s != nil {
		if got, err := m.grantWithoutRead(ctx, s); !errors.Is(err, ErrConflict) {
			return got, m.wrapError(ctx, err)
		}
	}

	m.joiner = newJoinerIfReader(ctx, m)
	began := time.Now()
	overtaken := overtakeCounter{lastToken: backend.MaxToken}
	err = m.update(ctx, func(s *state) (err error) {
		b.guesser.noteRead(want.Key, s)
		overtaken.note(s, m.ownerDigest)
		// A reader keeps trying for a while even if others have taken the key first, since they may
		// be readers that it can join.
		persists := want.Reader && time.Since(began) < maxPause && !m.joiner.outOfTime(0)
		goesOn := overtaken.count < maxOvertakesPerAcquire || persists
		if goesOn && m.admit(ctx, s) {
			got, err = s.grant(m.ownerDigest, want)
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

// maxOvertakesPerAcquire is how many times other owners may take the key during one Acquire before
// that Acquire returns ErrHeld. Without a limit, a caller with high latency could retry for ever:
// each read finds the busy key free, and each write conflicts. After ErrHeld, the caller goes on to
// Wait and joins the queue.
const maxOvertakesPerAcquire = 3

// overtakeCounter counts how often another owner has taken the key between two reads of one
// Acquire.
type overtakeCounter struct {
	count     int
	lastToken backend.Token // the token at the last read; initially MaxToken
}

func (o *overtakeCounter) note(s *state, me string) {
	switch {
	// The caller holds the key, since a duplicate of its own write has succeeded. Reset the count,
	// or Acquire could wrongly return ErrHeld.
	case s.Owner == me || s.hasReader(me):
		o.count = 0
	case s.exists() && s.Token > o.lastToken:
		o.count++
	}
	o.lastToken = s.Token
}
