package lease

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// If a hold lasts long, the manager calls Describe to tell the backend who holds the lock, so that
// Inspect can show it. Describe is a separate call. If it were part of Acquire, it would slow short
// locks down. If it were part of Renew, a client without permission to describe would lose its
// hold.

const (
	// describeDelay is the time from the start of a hold to its first Describe call. Most holds end
	// sooner.
	describeDelay = time.Second

	// handOverDescribeDelay replaces describeDelay for the last hold of a lease that was handed
	// over.
	handOverDescribeDelay = 20 * time.Millisecond

	// describeInterval is the time between Describe calls. It is short enough that the stored
	// description survives one failed call.
	describeInterval = backend.DescribedFor / 2

	describeTimeout = 5 * time.Second
)

var processDescription = sync.OnceValue(func() backend.Holder {
	host, _ := os.Hostname()
	return backend.Holder{Host: host, PID: os.Getpid(), Process: filepath.Base(os.Args[0])}
})

// Anonymous reports whether the backend is known to lack Describe. Such a backend can't show who
// holds a lock.
func (p *Pool) Anonymous() bool { return p.describeUnsupported.Load() }

func (m *Manager) planDescription(now clock.Moment) {
	if m.pool.Anonymous() {
		return
	}
	wait := describeDelay
	if m.tokenReservations > 0 {
		// Call Describe as soon as the time for hand-overs is over, when this hold is certain to be
		// the lease's last. Revoke needs the hold's own token, and until Describe the backend knows
		// only the last token of the reserved range.
		wait = min(wait, max(m.handOverTimeLeft(now), handOverDescribeDelay))
	}
	m.describeAt = now.At + wait
}

// planMinHoldDescription schedules a Describe call if the key stays locked for MinHold without a
// Park. The key may then stay locked until the process ends, so an operator has to be able to find
// the process. Park stores a description itself.
func (m *Manager) planMinHoldDescription() {
	if m.pool.Anonymous() || !m.isInMinHoldWithoutPark() {
		return
	}
	now := m.now()
	m.describeAt = max(m.hold.since+describeDelay, now.At)
	m.schedule(now)
}

// isInMinHoldWithoutPark reports whether the key stays locked for MinHold through its ordinary term
// or renewals, rather than through the backend's Park.
func (m *Manager) isInMinHoldWithoutPark() bool { return m.state == stateMinHolding && !m.wasParked() }

// isHolder reports whether Describe should name h as the key's holder: h is still held, or its
// MinHold keeps the key locked without a Park. Park stores a description itself.
func (m *Manager) isHolder(h *Hold) bool {
	return m.hold == h && (h.isStillHeld(m.now()) || m.isInMinHoldWithoutPark())
}

// stopDescription unschedules a planned Describe call. It also cancels a Describe call in progress,
// without waiting for it to return.
func (m *Manager) stopDescription() {
	m.describeAt = 0
	if m.cancelDescription != nil {
		m.cancelDescription()
		m.cancelDescription = nil
	}
}

func (m *Manager) startDescription() {
	m.describeAt = 0
	m.described = true
	h := m.hold
	ctx := h.backgroundContext()
	m.pool.Requests.Go(limit.Poll, func() bool {
		h.Describe(ctx)
		// Return false, so that the limiter does not count this as an answer from the backend.
		// Describe may have sent nothing.
		return false
	})
}

// Describe tells the backend at once who holds the lock. h must not be a reader's hold. A failure
// does not affect the hold; it only leaves the lock without a description. Describe is the only
// call that may overlap the lease's other calls, so it delays no renewal or release.
func (h *Hold) Describe(ctx context.Context) {
	m := h.manager
	p := m.pool
	if !p.cfg.Work.Begin() {
		return
	}
	defer p.cfg.Work.End()
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()

	m.mu.Lock()
	defer m.unlockAndReport(h)
	if !m.isHolder(h) {
		return
	}
	m.stopDescription()
	m.cancelDescription = cancel
	m.described = true

	own := m.term.Lease
	own.Token = h.token
	by := m.description()
	var err error
	m.withoutLock(func() { err = p.cfg.Stack.Describe(ctx, own, by) })
	p.Silence.NoteResult(err)
	if errors.Is(err, errors.ErrUnsupported) {
		p.describeUnsupported.Store(true)
		m.described = false
		return
	}

	// A concurrent Unlock may have cancelled this Describe call, and already scheduled the next.
	nextIsPlanned := m.describeAt != 0
	if nextIsPlanned || !m.isHolder(h) {
		return
	}
	now := m.now()
	wait := describeInterval
	if fail.IsTemporary(err) || errors.Is(err, context.DeadlineExceeded) {
		wait = describeTimeout
	}
	m.describeAt = now.At + wait
	m.schedule(now)
}

func (m *Manager) description() backend.Holder {
	by := processDescription()
	by.Label = m.policy.Label
	by.Since = time.Now().Add(m.hold.since - m.elapsed())
	return by
}
