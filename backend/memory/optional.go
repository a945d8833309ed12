package memory

import (
	"context"
	crand "crypto/rand"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var (
	_ backend.Parker      = (*Backend)(nil)
	_ backend.Revoker     = (*Backend)(nil)
	_ backend.Transferrer = (*Backend)(nil)
)

// Park keeps a held key locked for d without renewals. Like every lock here, it ends with the
// process.
func (b *Backend) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	if err := checkCall(ctx, "park", held.Key, backend.ValidatePark(held, d)); err != nil {
		return err
	}
	s := b.lockShard(held.Key)
	defer s.mu.Unlock()
	h, now := b.currentHold(s, held.Key)
	if h == nil || !h.ownedBy(held.Owner) {
		return callError("park", held.Key, backend.ErrLost)
	}
	h.parkEnd = max(h.parkEnd, now+d)
	h.description = &description{held.Token, by.Clone()}
	return nil
}

// Revoke takes a key from its holder, and keeps it locked for the rest of the term. It ends a park.
func (b *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	if err := checkCall(ctx, "revoke", key, backend.ValidateKey(key)); err != nil {
		return 0, err
	}
	s := b.lockShard(key)
	defer s.mu.Unlock()
	h, now := b.currentHold(s, key)
	if h == nil || h.reportedToken() != token {
		return 0, callError("revoke", key, backend.ErrLost)
	}
	left = max(0, h.termEnd-now)
	if !h.revoked {
		b.retire(s, attemptID{key, string(h.owner)}, left)
		for owner := range h.readers {
			b.retire(s, attemptID{key, owner}, left)
		}
		h.setOwner(crand.Text())
		h.token = token
		h.description = nil
		h.revoked = true
		h.parkEnd = 0
		if left == 0 {
			b.handOverOrFree(s, h) // the TTL is over; only Park kept the key locked
		} else {
			b.scheduleExpiry(s, h)
		}
	}
	return left, nil
}

// Transfer makes to.Owner the holder in place of from.Owner.
func (b *Backend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if err := checkCall(ctx, "transfer", to.Key, backend.ValidateTransfer(from, to)); err != nil {
		return backend.Lease{}, err
	}
	to = to.Started()
	s := b.lockShard(to.Key)
	defer s.mu.Unlock()
	h, now := b.currentHold(s, to.Key)
	b.retire(s, attemptID{from.Key, from.Owner}, from.TTL)
	switch {
	case h != nil && h.ownedBy(to.Owner):
		b.extend(h, to, now)
		to.Token = h.token
	case h == nil || !h.ownedBy(from.Owner) || b.beganBeforeRelease(s, to):
		return backend.Lease{}, callError("transfer", to.Key, backend.ErrLost)
	default:
		token, ok := b.nextToken(max(to.Token, from.Token+1))
		if !ok {
			return backend.Lease{}, callError("transfer", to.Key, errNoTokenLeft)
		}
		to.Token = token
		to = b.grant(s, h, to, true) // true: a retry of this request may follow
	}
	to.First = to.Token
	return to, nil
}
