package memory

import (
	"context"
	crand "crypto/rand"
	"math"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var _ backend.Revoker = (*Backend)(nil)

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
		// Refuse further Acquires by the revoked holder. It may keep sending them until it learns
		// of the revocation, and they may arrive late.
		forGood := releaseRecord{releasedAt: math.MaxInt64, keepUntil: now + left + time.Minute}
		b.refuseAttempt(s, attemptID{key, string(h.owner)}, forGood, now)
		for owner := range h.readers {
			b.refuseAttempt(s, attemptID{key, owner}, forGood, now)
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
