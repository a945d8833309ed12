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
	if err := checkCall(ctx, "transfer", to.Key, backend.ValidateTransfer(from, to)); err != nil {
		return backend.Lease{}, err
	}
	to = to.Started()
	s := b.lockShard(to.Key)
	defer s.mu.Unlock()
	h, now := b.currentHold(s, to.Key)
	if h == nil {
		now = b.now()
	}
	b.refuseAttempt(s, attemptID{from.Key, from.Owner}, releaseRecord{releasedAt: math.MaxInt64, keepUntil: now + from.TTL + time.Minute}, now)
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
