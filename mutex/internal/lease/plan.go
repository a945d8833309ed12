package lease

import (
	"cmp"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// renewalState is what a manager knows of its lease on the server, and its plan for the next
// renewal.
type renewalState struct {
	term    Term         // the confirmed term that ends last
	parkEnd clock.Moment // the end of the last confirmed park; zero if there was none

	// latestPossibleEnd is the latest time at which the key may still be locked because of a
	// request that was sent, whether or not it was answered. Only a release is certain to free the
	// key before then.
	latestPossibleEnd time.Duration

	renewAt      time.Duration // zero if no renewal is planned, or the planned one has started
	failures     int           // renewals that failed in a row
	renewErr     error         // the error that best explains those failures: see recordFailure
	renewErrTook time.Duration // the duration of the attempt that failed with renewErr
	jitterDraws  int           // the number of calls of jitter so far
}

// renewal is one attempt to keep the key locked, by a Park or a Renew or both, and its outcome.
type renewal struct {
	term Term          // the term that Renew asks for; a park counts from its Start too
	park time.Duration // the time that Park asks for; zero in an ordinary renewal

	unplanned bool // the holder has asked for it, by Renew or Export

	err                  error
	parked               bool          // Park has succeeded
	renewed              bool          // Renew has succeeded; err is still set if a Park failed before it
	longestRequestedTerm time.Duration // the longest term or park among the requests that may have arrived

	// The backend can ask the manager to repeat a park, or to release it on time (see
	// backend.RepeatPark).
	repeatAfter      time.Duration // zero if the park need not be repeated
	parkNeedsRelease bool          // without a release, the key may stay parked for too long
}

// lockedDuration returns the time for which a successful attempt keeps the key locked.
func (r *renewal) lockedDuration() time.Duration {
	if r.parked {
		return r.park
	}
	return r.term.Lease.TTL
}

// afterRenewal records the attempt r. It then plans the next renewal, ends the hold as lost, or
// forgets a lease that needs no further call.
func (m *Manager) afterRenewal(r renewal, now clock.Moment) {
	lost := errors.Is(r.err, backend.ErrLost)
	switch {
	case lost && m.state == stateHeld:
		m.lose(now.At, reasonTaken, r.err)
		return
	case lost && m.state == stateMinHolding:
		m.enter(stateDone)
		return
	case r.err != nil && r.unplanned:
		// Leave the schedule unchanged: a failed extra renewal must not delay the regular renewals.
		return
	}

	m.record(r, now)
	switch {
	case m.state == stateIdle:
		return // Begin plans the first renewal
	case r.err != nil:
		m.planRetry(now)
	case m.state == stateHeld:
		m.planRenewal(now)

	// In the other cases the lease is kept for MinHold.
	case r.parked && r.repeatAfter > 0:
		m.renewAt = r.term.Start.At + min(r.repeatAfter, backend.MaxPark/3)
	// The backend has granted only a part of MinHold, so schedule another renewal.
	case m.lockedUntil(now) < m.hold.minHoldEnd:
		every := validityOf(r.lockedDuration()) / 3
		m.renewAt = r.term.Start.At + every - m.jitter(every/10)
	case r.parked && !m.outlastsMinHold() && !r.parkNeedsRelease:
		m.enter(stateDone) // the park ends by itself, and on time
		return
	default:
		m.renewAt = 0 // only the release at the end of MinHold remains
	}
	m.schedule(now)
}

func (s *renewalState) record(r renewal, now clock.Moment) {
	if r.err != nil {
		s.recordFailure(r.err, now.At-r.term.Start.At)
	} else {
		s.renewErr = nil
		s.failures = 0
	}
	if r.parked {
		s.parkEnd = r.term.Start
		s.parkEnd.At += r.park
	}
	if r.renewed && r.term.validUntil(now) > s.term.validUntil(now) {
		s.term = r.term
	}
}

// recordFailure counts a failed renewal, and keeps the most informative error. took is how long the
// renewal lasted. Retries get shorter and shorter timeouts, so the last retries time out whatever
// the real fault is. A timeout therefore replaces an earlier error only if this renewal waited long
// enough for the earlier error to occur again.
func (s *renewalState) recordFailure(err error, took time.Duration) {
	s.failures++
	hadLittleTime := errors.Is(err, fail.ErrUnknown) && took < s.renewErrTook+fail.SlowCall
	if s.renewErr == nil || !hadLittleTime {
		s.renewErr = err
		s.renewErrTook = took
	}
}

// recordSent notes how long the requests of r may keep the key locked, whatever their outcome was.
func (s *renewalState) recordSent(r renewal, now time.Duration) {
	// The server counts the term from the request's arrival, so assume the worst case: that the
	// request arrived just now. Ignore a delay that is within the margin for the server's clock
	// drift.
	ifPrompt := r.term.Start.At + r.longestRequestedTerm
	ifLate := now + validityOf(r.longestRequestedTerm)
	s.latestPossibleEnd = max(s.latestPossibleEnd, ifPrompt, ifLate)
}

// planRenewal sets the time of a hold's next renewal.
func (m *Manager) planRenewal(now clock.Moment) {
	every := m.policy.RenewEvery
	reachesMaxHold := m.term.validUntil(now) >= m.hold.maxHoldEnd
	if every < 0 || reachesMaxHold {
		m.renewAt = 0
		return
	}
	validity := validityOf(m.term.Lease.TTL)
	// Use the default interval if none is set, or if the lease would expire within the interval.
	// That can happen because the granted term may be shorter than the policy's TTL.
	if every == 0 || every >= validity {
		every = validity / 3
	}

	// Renew early by a random time of up to a tenth of the interval, so that processes that started
	// together do not keep renewing together. Then round the time down to a grid that all leases of
	// the pool share, so that a backend can send several renewals in one request.
	grid := every / 128
	early := m.jitter(every/10 - grid)
	at := (m.term.Start.At + every - early).Truncate(grid)
	m.renewAt = cmp.Or(at, 1) // zero would mean never
}

// planRetry sets the time of the next try after a renewal has failed: soon, then less often, and
// always before half of the remaining time has passed.
func (m *Manager) planRetry(now clock.Moment) {
	validity := validityOf(m.policy.TTL)
	curve := fail.BackOff{First: validity / 64, Longest: validity / 8}
	wait := min(curve.Limit(m.failures), m.timeLeft(now)/2)
	wait -= m.jitter(wait / 2)
	m.renewAt = now.At + max(wait, time.Millisecond)
}

// timeLeft returns the time that remains to renew the lease.
func (m *Manager) timeLeft(now clock.Moment) time.Duration {
	switch m.state {
	case stateHeld:
		return m.hold.validUntil(now) - now.At
	case stateMinHolding:
		return m.lockedUntil(now) - now.At
	}
	return m.policy.TTL // nobody relies on an idle lease yet
}

// lockedUntil returns the earliest time at which the server may free the key.
func (s *renewalState) lockedUntil(now clock.Moment) time.Duration {
	if !s.wasParked() {
		return s.term.endsAt(now)
	}
	return max(s.term.endsAt(now), s.parkedUntil(now))
}

func (s *renewalState) wasParked() bool { return s.parkEnd.At != 0 }

// parkedUntil returns parkEnd, less the time for which the machine was suspended since the park.
func (s *renewalState) parkedUntil(now clock.Moment) time.Duration { return s.parkEnd.After(0, now) }

// outlastsMinHold reports whether the key, if it is not released, may stay locked beyond the end of
// MinHold. That can happen because Park never shortens a lease. (If Park could shorten a lease, a
// delayed duplicate of a Park could end a live lease early.)
func (m *Manager) outlastsMinHold() bool {
	return m.latestPossibleEnd > m.hold.minHoldEnd+backend.Drift(m.policy.TTL)
}

// jitter returns the next random duration in [0, most). The seed is the first 8 bytes of the
// lease's owner, which suffice because the owner is random.
func (s *renewalState) jitter(most time.Duration) time.Duration {
	s.jitterDraws++
	return jitter.Of(s.term.Lease.Owner[:8], s.jitterDraws, most)
}
