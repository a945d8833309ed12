package cas

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/limit"
)

// Renew implements [backend.Backend].
func (b *Backend) Renew(ctx context.Context, held backend.Lease) error {
	if err := held.Validate(); err != nil {
		return err
	}
	me := digest(held.Owner)
	ctx = limit.WithClass(ctx, limit.Renewal)
	return b.newUrgentCall("renew", held.Key).update(ctx, func(s *state) error {
		switch {
		case s.hasReader(me):
			s.setReaders(s.readers.with(me, s.beginPeriod(held.TTL)))
		case s.heldBy(me):
			s.Term = s.beginPeriod(held.TTL)
		default:
			return s.confirmLost(me, held.TTL)
		}
		s.Token = max(s.Token, held.Token)
		return nil
	})
}

// Transfer implements [backend.Transferrer]. A key's record lists the last 15 or 16 owners that
// have transferred the key or were revoked, and these owners can't acquire it again. Once an owner
// has dropped off that list, or the record is removed, the owner can acquire the free key again, as
// a new lease with a new token.
func (b *Backend) Transfer(ctx context.Context, from, to backend.Lease) (got backend.Lease, err error) {
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	to = to.Started()
	giver := digest(from.Owner)
	taker := digest(to.Owner)
	err = b.newUrgentCall("transfer", to.Key).update(ctx, func(s *state) (err error) {
		switch {
		case s.heldBy(giver) && !s.isRetired(taker):
			s.Token = max(s.Token, from.Token)
			s.retireOwner()
		case s.heldBy(taker): // an earlier try of this Transfer has already taken effect
		default:
			return s.confirmLost(taker, to.TTL)
		}
		got, err = s.grant(taker, to)
		s.newLeaseTTL = 0 // the lock goes on, so a failover does not pause its transfer
		return err
	})
	if err != nil {
		return backend.Lease{}, err
	}
	return got, nil
}

// coarseClockThreshold is the uncertainty of the store's clock above which a park expires
// noticeably late.
const coarseClockThreshold = 100 * time.Millisecond

// Park implements [backend.Parker].
func (b *Backend) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	if err := cmp.Or(backend.ValidatePark(held, d), validateHolder(by)); err != nil {
		return err
	}
	me := digest(held.Owner)
	var endsLate bool
	ctx = limit.WithClass(ctx, limit.Renewal)
	err := b.newUrgentCall("park", held.Key).update(ctx, func(s *state) error {
		if !s.heldBy(me) {
			return s.confirmLost(me, held.TTL)
		}
		s.Token = max(s.Token, held.Token)
		s.Park = s.extendPeriod(s.Park, s.left.park, d)
		s.describe(held.Token, by)
		endsLate = !s.hasClock() || s.clockUncertainty() > coarseClockThreshold
		return nil
	})
	if err != nil {
		return err
	}
	if endsLate {
		backend.ReleaseAfterPark(ctx)
	} else {
		// Forget the key to save memory, since a program may park millions of keys.
		b.tracker.forget(held.Key)
	}
	return nil
}

// Describe implements [backend.Describer]. It stores nothing for a reader.
func (b *Backend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	if err := cmp.Or(held.Validate(), validateHolder(by)); err != nil {
		return err
	}
	me := digest(held.Owner)
	return b.newCall("describe", held.Key).update(ctx, func(s *state) error {
		if s.hasReader(me) {
			return nil
		}
		if !s.heldBy(me) {
			return backend.ErrLost
		}
		s.describe(held.Token, by)
		return nil
	})
}

// Revoke implements [backend.Revoker]. The revoked owner can't acquire the key again while the
// key's record lists it as a former owner. [Backend.Transfer] says how long that lasts.
func (b *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	if err := backend.ValidateKey(key); err != nil {
		return 0, err
	}
	var revoked string // the owner that the previous try of this update has retired
	err = b.newCall("revoke", key).update(ctx, func(s *state) error {
		left = 0
		if revoked != "" && s.isRetired(revoked) && !s.held() {
			// The previous try has revoked the owner after all. Its Swap was sent twice: the store
			// applied the first copy, and reported a conflict for the second.
			return nil
		}
		if !s.held() || s.holdToken() != token {
			return backend.ErrLost
		}
		if s.Owner == foreignOwner {
			return errForeign
		}
		left = s.left.term
		revoked = s.Owner
		if !s.isRetired(s.Owner) {
			s.retireOwner()
			s.Park = period{}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return left, nil
}
