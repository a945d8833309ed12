package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// Successive holds can reuse the same lease, without a request to the server (Dice, Marathe,
// Shavit, "Lock Cohorting", PPoPP 2012). Each hold still needs its own token, so the manager
// reserves a range of tokens.

// handOver leaves the lease in the local lock for another goroutine: for the first waiter, or for a
// goroutine that comes within Policy.Linger. It reports whether it did so.
func (m *Manager) handOver(h *Hold, now clock.Moment) bool {
	if !m.mayHandOver(now) {
		return false
	}
	turnLeft := m.handOverTimeLeft(now)
	spareValidity := m.term.validFor(now) - m.policy.minValidity(m.term)
	linger := min(m.policy.Linger, turnLeft, spareValidity)
	wouldLinger := m.policy.Linger > 0 && !h.provisional

	answer := h.callbacks.Offer(Offer{
		Lease:       m,
		Policy:      m.policy,
		Now:         now.At,
		TurnIsOver:  turnLeft <= 0,
		WouldLinger: wouldLinger,
		MayLinger:   wouldLinger && linger > 0,
	})
	if answer == Declined {
		return false
	}
	m.enter(stateIdle)
	m.hold = nil
	m.handedOver = true
	if answer == Lingers {
		m.lingerEnd = now.At + linger
		m.schedule(now)
	}
	return true
}

// mayHandOver reports whether the lease may be reused for another hold.
func (m *Manager) mayHandOver(now clock.Moment) bool {
	switch {
	case m.policy.HandOver < 0, m.policy.MinHold > 0, m.policy.Reader:
		return false
	case m.calling: // the next holder's calls would overlap the call in progress
		return false
	case m.described: // Inspect would go on naming this holder during the next hold
		return false
	case m.hold.hasFixedEnd && m.latestPossibleEnd > now.At+m.policy.TTL: // the next hold would inherit that end
		return false
	}
	return m.policy.WorthHolding(m.term, now)
}

// handOverTimeLeft returns the rest of Policy.HandOver, after which other processes get their turn.
func (m *Manager) handOverTimeLeft(now clock.Moment) time.Duration {
	return m.policy.HandOver - (now.At - m.grantedAt)
}

// ReserveTokens reserves a range of unused tokens for the idle lease, by repeating its Acquire with
// a larger token floor. This does not extend the lease's validity. On failure it returns the
// backend's error, or ErrNoToken if the backend gave no error.
func (m *Manager) ReserveTokens(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.state != stateIdle {
		return ErrNoToken
	}
	want := m.term.Lease
	want.Token += 16 << min(2*m.tokenReservations, 8) // four times as many each time, up to 4096
	got, err := m.sendAcquire(ctx, want)
	if err != nil || got.Token < want.Token {
		return cmp.Or(err, ErrNoToken)
	}
	m.tokenReservations++

	// Skip the tokens below the grant's first token. If the key had been lost, this Acquire has got
	// a new grant, and another holder may have used the lower tokens. A key can be lost even while
	// its lease looks valid, if somebody deletes it by hand.
	lowestSafe := cmp.Or(got.First, got.Token)
	m.nextToken = max(m.nextToken, lowestSafe)
	m.term.Lease.Token = got.Token
	return nil
}

// sendAcquire calls the backend's Acquire as the only call in progress, with mu unlocked.
func (m *Manager) sendAcquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	m.beginCall()
	defer m.endCall()
	return m.pool.cfg.Backend.Acquire(ctx, want)
}
