package memory

import (
	"context"
	"math"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var _ backend.Transferrer = (*Backend)(nil)

// Transfer makes to.Owner the holder in place of from.Owner.
func (b *Backend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	if err := ctx.Err(); err != nil {
		return backend.Lease{}, fail("transfer", to.Key, err)
	}
	to = to.Started()
	s := b.lock(to.Key)
	defer s.mu.Unlock()
	h, now := b.at(s, to.Key)
	if h == nil {
		now = b.now()
	}
	b.refuse(s, attempt{from.Key, from.Owner}, release{at: math.MaxInt64, until: now + from.TTL + time.Minute}, now)
	switch {
	case h != nil && h.ownedBy(to.Owner):
		b.extend(h, to, now)
		to.Token = h.token
	case h == nil || !h.ownedBy(from.Owner) || b.isLate(s, to):
		return backend.Lease{}, fail("transfer", to.Key, backend.ErrLost)
	default:
		token, ok := b.next(max(to.Token, from.Token+1))
		if !ok {
			return backend.Lease{}, fail("transfer", to.Key, errSpent)
		}
		to.Token = token
		to = b.grant(s, h, to, true) // the request may be sent again
	}
	to.First = to.Token
	return to, nil
}
