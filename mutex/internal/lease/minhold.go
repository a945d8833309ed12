package lease

import (
	"context"
	"errors"
	"fmt"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Policy.MinHold keeps a key locked after its hold has ended. If the term is too short for that,
// the manager parks the lease: it asks the store to keep the key locked for the rest of MinHold
// without renewals, so that the process may exit. Usually it then forgets the lease; afterRenewal
// has the exceptions.

// maxMinHoldRenewals limits the attempts of renewToCoverMinHold. A slow renewal may use up so much
// of its new term that the rest does not cover MinHold. Without a limit, such renewals would be
// repeated for ever.
const maxMinHoldRenewals = 3

// MinHoldAtRiskHeadline is the log message for reports that a key may become free before its
// MinHold ends.
const MinHoldAtRiskHeadline = "distmutex: a job's lock may end early"

// renewToCoverMinHold renews a new grant until its term covers MinHold. No caller knows of the
// grant yet, so renewToCoverMinHold returns the errors that an Acquire would return.
func (m *Manager) renewToCoverMinHold(ctx context.Context) error {
	for range maxMinHoldRenewals {
		if m.state != stateIdle || m.policy.CoversMinHold(m.term, m.now()) {
			break
		}
		_, err := m.extend(ctx, ctx, m.newRenewal(noPark))
		switch {
		case errors.Is(err, backend.ErrLost):
			return fail.ErrLate
		case errors.Is(err, fail.ErrUnknown) && ctx.Err() == nil:
			return fmt.Errorf("%w: %w", backend.ErrUnavailable, err)
		case err != nil:
			return err
		}
	}
	return nil
}

// beginMinHold keeps the key locked for the rest of MinHold after an Unlock. It returns an error
// only if the lease was lost, since the timer retries after any other failure.
func (m *Manager) beginMinHold(ctx, bound context.Context) error {
	err := m.secureMinHold(ctx, bound)
	if errors.Is(err, backend.ErrLost) {
		return err
	}
	m.planMinHoldDescription()
	m.reportMinHold(err)
	return nil
}

// secureMinHold makes sure that the key stays locked until MinHold has passed, even if the process
// exits right afterwards. On a backend without Park, it can guarantee that for at most the
// backend's longest TTL.
func (m *Manager) secureMinHold(ctx, bound context.Context) error {
	m.schedule(m.now())
	return m.withResends(bound, func() error {
		err := m.awaitCallEnd(bound)
		now := m.now()
		end := m.hold.minHoldEnd
		if m.state != stateMinHolding || m.lockedUntil(now) >= end {
			return nil
		}
		if err != nil {
			// Leave the park to the timer, which sends it as soon as the call in progress allows.
			m.renewAt = now.At
			m.schedule(now)
			return fail.Unanswered(ctx, "renew", m.key, err)
		}
		_, err = m.extend(ctx, bound, m.newRenewal(end-now.At))
		return err
	})
}

// renewMinHold tries to keep the key locked for the rest of MinHold, by sending or repeating a
// Park. It runs when the manager's timer fires.
func (m *Manager) renewMinHold(now clock.Moment) {
	h := m.hold
	termSuffices := !m.wasParked() && m.term.endsAt(now) >= h.minHoldEnd
	if now.At >= h.minHoldEnd || termSuffices {
		return
	}
	_, err := m.extend(context.Background(), h.backgroundContext(), m.newRenewal(h.minHoldEnd-now.At))

	// Report the outcome, unless Close or the end of MinHold has cancelled the call.
	beingReleased := m.state != stateMinHolding && m.state != stateDone
	if !m.pool.closing.Load() && !beingReleased {
		m.reportMinHold(err)
	}
}

// endMinHold releases the lease in the background if MinHold has passed. If it is called earlier,
// the lease has expired and the server may have freed the key too soon, so it reports a loss.
func (m *Manager) endMinHold(now clock.Moment) {
	if now.At >= m.hold.minHoldEnd {
		m.discard(m.hold.backgroundContext())
		return
	}
	m.enter(stateDone)
	m.reportMinHold(m.pool.cfg.LostError(m.key, reasonExpired, m.renewErr))
}

// reportMinHold is called with the outcome of each attempt to keep the key locked for MinHold. It
// tells Config.Report if MinHold may end early, if that risk is over, and if MinHold has ended
// early.
func (m *Manager) reportMinHold(err error) {
	if errors.Is(err, backend.ErrLost) {
		err = fmt.Errorf("MinHold has ended early, so the job may run again: %w", err)
		m.report(fail.WithHeadline("distmutex: a job's lock has ended early", err))
		return
	}
	var doubt error
	if err != nil && m.lockedUntil(m.now()) < m.hold.minHoldEnd {
		doubt = fmt.Errorf("MinHold is not confirmed, and may end early: %w", err)
		doubt = fail.WithHeadline(MinHoldAtRiskHeadline, doubt)
	}
	if news := m.minHoldFailures.Note(doubt); news != nil {
		m.report(news)
	}
}

// warnIfUnparked warns through Config.Report if the attempt r had to use Renew because the backend
// has no Park. MinHold then lasts only while the process keeps renewing. It warns once for the
// whole pool.
func (m *Manager) warnIfUnparked(r renewal) {
	maxTTL := m.pool.cfg.MaxTTL
	unparked := m.state == stateMinHolding && !r.parked && r.park > maxTTL
	if unparked && !m.pool.warnedUnparked.Swap(true) {
		err := fmt.Errorf("MinHold ends at most %v after the program does, since the backend or a layer over it can't "+
			"park (%w): keep the program running, or make the layer with backend.NewLayer", maxTTL, errors.ErrUnsupported)
		m.report(fail.WithHeadline(MinHoldAtRiskHeadline, err))
	}
}
