package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Export ends the hold, which must not be a reader's, and leaves the key locked for another
// process: for the travel time if the backend allows it, and at least for a term. The result until
// is the time up to which the key is certain to stay locked. Unlock still has to be called, to free
// the local lock. After an error the hold goes on.
func (h *Hold) Export(ctx context.Context, travel time.Duration) (_ backend.Lease, until time.Time, err error) {
	m := h.manager
	m.mu.Lock()
	defer m.unlockAndReport(h)
	if err := h.checkStillHeld("export"); err != nil {
		return backend.Lease{}, time.Time{}, err
	}
	err = m.withResends(ctx, func() (err error) {
		if err := m.awaitCallEnd(ctx); err != nil {
			return fail.Unanswered(ctx, "export", m.key, err)
		}
		if err := h.checkStillHeld("export"); err != nil {
			return err
		}
		r := m.newRenewal(max(travel, m.policy.TTL))
		r.unplanned = true
		until, err = m.extend(ctx, ctx, r)
		return err
	})
	err = cmp.Or(h.checkStillHeld("export"), err)
	if err != nil {
		return backend.Lease{}, time.Time{}, err
	}

	h.end(m.elapsed())
	h.callbacks.Overdue()
	h.startMissingUnlockTimer()
	m.enter(stateDone)
	return m.term.Lease, until, nil
}
