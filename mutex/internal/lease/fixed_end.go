package lease

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Some locks of the adapters have a fixed end, until which the key has to stay locked whatever
// becomes of the process. The term of their lease reaches that end, or else a park does.

// SetEnd says that the caller will unlock h at the given time, even if it is lost. Close leaves the
// key locked, and once Renew has succeeded, the store keeps it until then.
func (h *Hold) SetEnd(end time.Time) {
	m := h.manager
	m.mu.Lock()
	defer m.mu.Unlock()
	if !h.watchEnded { // after Unlock, Close has to finish the release
		h.keptUntil = m.pool.cfg.Clock.Moment(end).At
		h.hasFixedEnd = true
	}
}

// nextTTL returns the term that a renewal asks for. For a hold with a fixed end that is the time
// that is left, so that a lease that is not released does not stay much longer. The present term
// is never cut short, since the holder relies on it.
func (m *Manager) nextTTL(now clock.Moment) time.Duration {
	if m.state != stateHeld || !m.hold.hasFixedEnd {
		return m.policy.TTL
	}
	left := max(m.hold.keptUntil, m.term.endsAt(now)) - now.At
	return min(roundUp(max(left, m.pool.cfg.UsualTTL)), m.pool.cfg.MaxTTL)
}

// parkUntilEnd parks the lease if no term can reach the hold's fixed end.
func (h *Hold) parkUntilEnd(ctx context.Context) error {
	m := h.manager
	isCovered := func() bool { return h.keptUntil-m.elapsed() <= m.pool.cfg.MaxTTL || m.parkEnd.At >= h.keptUntil }
	if !h.hasFixedEnd || isCovered() {
		return nil
	}
	if _, err := h.park(ctx, "renew", h.keptUntil-m.elapsed()); err != nil || isCovered() {
		return err
	}
	return fail.WithKey("renew", m.key, fmt.Errorf("%w: the store can't keep a lock for longer than its MaxTTL of %v: "+
		"choose a shorter expiry, or raise MaxTTL", errors.ErrUnsupported, m.pool.cfg.MaxTTL))
}

func roundUp(d time.Duration) time.Duration {
	return (d + time.Millisecond - 1).Truncate(time.Millisecond)
}
