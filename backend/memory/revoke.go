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
	if err := backend.ValidateKey(key); err != nil {
		return 0, err
	}
	if err := ctx.Err(); err != nil {
		return 0, fail("revoke", key, err)
	}
	s := b.lock(key)
	defer s.mu.Unlock()
	h, now := b.at(s, key)
	if h == nil || h.known() != token {
		return 0, fail("revoke", key, backend.ErrLost)
	}
	left = max(0, h.until-now)
	if !h.revoked {
		// The holder may ask again until it learns of this, and that request may arrive late.
		forGood := release{at: math.MaxInt64, until: now + left + time.Minute}
		b.refuse(s, attempt{key, string(h.owner)}, forGood, now)
		for owner := range h.readers {
			b.refuse(s, attempt{key, owner}, forGood, now)
		}
		h.setOwner(crand.Text())
		h.token = token
		h.by = nil
		h.revoked = true
		h.park = 0
		if left == 0 {
			b.pass(s, h) // only the park had kept the key
		} else {
			b.fireBy(s, h)
		}
	}
	return left, nil
}
