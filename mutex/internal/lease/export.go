package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Export ends the hold, and leaves the key locked for another process. h must not be a reader's
// hold. The key stays locked for the duration travel if the backend allows that, and for at least
// one term. It is certain to stay locked up to the returned time. The caller must still call
// Unlock, to free the local lock. If Export fails, the hold continues.
func (h *Hold) Export(ctx context.Context, travel time.Duration) (_ backend.Lease, until time.Time, err error) {
	begun := time.Now()
	m := h.manager
	m.mu.Lock()
	defer m.unlockAndReport(h)
	if err := h.checkStillHeld("export"); err != nil {
		return backend.Lease{}, time.Time{}, err
	}
	err = m.withResends(ctx, func() (err error) {
		// Stop waiting once the hold has ended, or Export could wait for its release too.
		for m.calling && h.isStillHeld(m.now()) {
			if err := m.awaitCurrentCall(ctx); err != nil {
				return fail.Unanswered(ctx, "export", m.key, err)
			}
		}
		if err := h.checkStillHeld("export"); err != nil {
			return err
		}
		r := m.newRenewal(max(travel, m.policy.TTL))
		r.unplanned = true
		until, err = m.extend(ctx, ctx, r)
		return err
	})
	err = cmp.Or(h.checkStillHeld("export"), m.markSilence(err, begun))
	if err != nil {
		return backend.Lease{}, time.Time{}, err
	}

	h.end(m.elapsed())
	h.callbacks.Overdue()
	h.startMissingUnlockTimer()
	m.enter(stateDone)
	return m.term.Lease, until, nil
}
