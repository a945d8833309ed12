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
	until, err = h.park(ctx, "export", max(travel, m.policy.TTL))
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

// park asks the store to keep the key of a live hold locked for d, and returns the time up to which
// that is certain. verb names the call in errors.
func (h *Hold) park(ctx context.Context, verb string, d time.Duration) (until time.Time, err error) {
	m := h.manager
	err = m.withResends(ctx, func() (err error) {
		// Stop waiting once the hold has ended, or park could wait for its release too.
		for m.calling && h.isStillHeld(m.now()) {
			if err := m.awaitCurrentCall(ctx); err != nil {
				return fail.Unanswered(ctx, verb, m.key, err)
			}
		}
		if err := h.checkStillHeld(verb); err != nil {
			return err
		}
		r := m.newRenewal(d)
		r.unplanned = true
		until, err = m.extend(ctx, ctx, r)
		return err
	})
	return until, err
}
