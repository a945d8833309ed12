package cas

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// guardedStore is a Store that notices its own failovers, as package sqldb does on PostgreSQL.
type guardedStore interface {
	// ForNewLease returns the store for a write that begins a lease, and a time by which the last
	// failover was over, or zero. If that time is out of date, the write ends in a conflict.
	ForNewLease(ctx context.Context) (s Store, failedOver time.Time, err error)
}

// maxPausedTTL limits the pause after a failover, so that it ends within a session's default
// Patience. The pause may begin long after the failover, since the store can't always date that.
const maxPausedTTL = 30 * time.Second

// pauseError refuses a new lease after a failover. Its value is the rest of the pause.
type pauseError time.Duration

func (pauseError) Error() string {
	return "another server has taken over and may lack locks, so new locks pause for their TTL, at most 30 s"
}

// storeFor returns the store to which s is written. It refuses a new lease until a lease with the
// same term, or with maxPausedTTL if that is less, has ended. A failover may have lost such a lease.
func (b *Backend) storeFor(ctx context.Context, s *state) (Store, error) {
	guarded, ok := b.store.(guardedStore)
	if !ok || s.newLeaseTTL == 0 {
		return b.store, nil
	}
	store, failedOver, err := guarded.ForNewLease(ctx)
	ttl := min(s.newLeaseTTL, maxPausedTTL)
	if left := time.Until(failedOver.Add(ttl + backend.Drift(ttl))); left > 0 {
		return nil, backend.Unavailable(pauseError(left))
	}
	return store, err
}
