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

// pauseError refuses a new lease after a failover. Its value is the rest of the pause.
type pauseError time.Duration

func (pauseError) Error() string {
	return "another server has taken over and may lack locks, so new locks pause for their TTL"
}

// storeFor returns the store to which s is written. It refuses a new lease until a lease with the
// same term, which a failover may have lost, has ended.
func (b *Backend) storeFor(ctx context.Context, s *state) (Store, error) {
	guarded, ok := b.store.(guardedStore)
	if !ok || s.newLeaseTTL == 0 {
		return b.store, nil
	}
	store, failedOver, err := guarded.ForNewLease(ctx)
	if left := time.Until(failedOver.Add(s.newLeaseTTL + backend.Drift(s.newLeaseTTL))); left > 0 {
		return nil, backend.Unavailable(pauseError(left))
	}
	return store, err
}
