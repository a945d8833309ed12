package memory

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var _ backend.Parker = (*Backend)(nil)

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
