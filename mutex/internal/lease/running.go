package lease

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Close frees no key under code that is known to run. Without that knowledge, the program may have
// finished, and use Close as its Unlock.

// Code is the kind of code that runs under a hold. It decides what a loss causes.
type Code uint8

const (
	OtherCode Code = iota // the holder may or may not watch for a loss
	Function              // it has a context that ends with the hold, and its caller gets a loss
	Section               // it runs under a sync.Locker, and can't be told to stop
)

// Run notes that code runs under h from now until Unlock. interrupt tells that code to stop when
// Close begins, with the manager's mutex locked. It may be nil.
//
// Run returns an error if h has ended, or if a Section would begin after Close has.
func (h *Hold) Run(code Code, interrupt func()) error {
	m := h.manager
	m.mu.Lock()
	defer m.unlockAndReport(h)
	if h.over {
		return h.checkStillHeld("lock")
	}
	h.startRunning() // first, so that a Close that begins after the check can't miss the code
	closing := m.pool.cfg.Work.Closed()
	switch {
	case closing && code == Section:
		h.stopRunning()
		return fail.ErrClosed
	case closing && interrupt != nil:
		interrupt()
	case code == Section:
		h.shortUntil = m.elapsed() + m.policy.TTL/4 + LossMargin
	}
	h.code = code
	h.interrupt = interrupt
	return nil
}

func (h *Hold) startRunning() {
	if !h.running {
		h.running = true
		h.manager.pool.running.Begin()
	}
}

// stopRunning undoes startRunning. The caller ends the hold before it unlocks the manager's mutex, so that
// Close does not take the hold for lost.
func (h *Hold) stopRunning() {
	if h.running {
		h.running = false
		h.manager.pool.running.End()
	}
}

// StopCode interrupts all code that can be told to stop, and waits until all holds under which code runs are unlocked,
// or ctx ends. Config.Work must be closed.
func (p *Pool) StopCode(ctx context.Context) {
	managers, _ := p.list()
	for _, m := range managers {
		m.interruptFunctions()
	}
	p.running.Wait(ctx)
}

func (m *Manager) interruptFunctions() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for h := range m.holds {
		if h.running && h.interrupt != nil {
			h.interrupt()
		}
	}
}

// KeepAtClose makes Close treat the given time as the end of MinHold, unless h is unlocked.
func (h *Hold) KeepAtClose(until time.Time) {
	m := h.manager
	m.mu.Lock()
	defer m.mu.Unlock()
	h.keptUntil = m.pool.cfg.Clock.Moment(until).At
}

// isInUse reports whether Close has to leave the lease to expire.
func (m *Manager) isInUse(now clock.Moment) bool {
	for h := range m.holds {
		if h.running || h.hasFixedEnd && now.At < h.keptUntil {
			return true
		}
	}
	return false
}

// holds yields the latest hold of the lease, and the readers that share it and have not unlocked.
func (m *Manager) holds(yield func(*Hold) bool) {
	if m.hold == nil || !yield(m.hold) || m.group == nil {
		return
	}
	for reader := range m.group.readers {
		if !yield(reader) {
			return
		}
	}
}

// guardSection is called when h is lost before its Unlock. Unless the holder watches for a loss, or
// has asked for it by MaxHold, a Section must not go on.
func (h *Hold) guardSection() {
	m := h.manager
	now := m.now()
	switch why := h.loss.why; {
	case h.code != Section, h.isWatched(), why == reasonMaxHold:
		return
	case why == reasonClosed && h.maxHoldEnd <= m.term.validUntil(now):
		return
	case why == reasonClosed: // Close leaves the lease to expire, so the section is safe until then
		h.sectionEnd = Unbounded
	case why == reasonTaken:
		// Let a short section finish. It would never have met a renewal on a lease of its own, and must
		// not end the program because the store has restarted.
		h.sectionEnd = h.shortUntil
	default:
		h.sectionEnd = now.At
	}
	h.mustEnd = true
	if left := h.checkSection(); left > 0 {
		time.AfterFunc(left, func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			h.checkSection()
		})
	}
}

// checkSection ends the program if a Section whose hold is lost has run out of time. Otherwise it
// returns the time that such a section has left.
func (h *Hold) checkSection() (left time.Duration) {
	if !h.mustEnd || !h.running {
		return 0
	}
	m := h.manager
	now := m.now()
	if left = min(h.sectionEnd, m.term.validUntil(now)-LossMargin) - now.At; left > 0 {
		return left
	}
	h.mustEnd = false
	loss := h.loss.err
	if h.loss.why == reasonClosed {
		loss = fmt.Errorf("%w, and the lease has expired since", loss)
	}
	if h.fatal = m.pool.cfg.Fatal(loss); h.fatal != nil {
		go func(err error) { panic(err) }(h.fatal) // there, nothing can recover the panic or delay it
	}
	return 0
}

// Fatal returns the error with which a loss of h is ending the program, or nil.
func (h *Hold) Fatal() error {
	h.manager.mu.Lock()
	defer h.manager.mu.Unlock()
	return h.fatal
}
