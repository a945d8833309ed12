package lease

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Code says what is known to run under a hold. Close does not free a key under such code, and the
// kind of code decides what a loss causes.
type Code uint8

const (
	unknownCode Code = iota // the program may have finished, and use Close as its Unlock
	Function                // it has a context that ends with the hold, and its caller gets a loss
	Section                 // it runs under a sync.Locker, and can't be told to stop
)

// Run notes that code runs under h from now until Unlock. If the pool is closing or h has ended, it
// returns an error, and the code must not begin. interrupt tells a Function to stop, with the
// manager's mutex locked. It is nil for a Section.
func (h *Hold) Run(code Code, interrupt func()) error {
	m := h.manager
	m.mu.Lock()
	defer m.unlockAndReport(h)
	if h.over {
		return h.checkStillHeld("lock")
	}
	// Count the code first, so that a Close that begins after the check can't miss it.
	m.pool.running.Begin()
	if m.pool.cfg.Work.Closed() {
		m.pool.running.End()
		return m.pool.cfg.Errors.Closed
	}
	h.code = code
	h.running = true
	h.interrupt = interrupt
	return nil
}

// stopRunning undoes Run. The caller ends the hold before it unlocks the manager's mutex, so that
// Close does not take the hold for lost.
func (h *Hold) stopRunning() {
	if h.running {
		h.running = false
		h.manager.pool.running.End()
	}
}

// StopCode interrupts all Functions, and waits until all holds under which code runs are unlocked,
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

// KeepAtClose makes a Close before the given time leave the lease to expire, unless h is unlocked.
func (h *Hold) KeepAtClose(until time.Time) {
	m := h.manager
	m.mu.Lock()
	defer m.mu.Unlock()
	h.keptUntil = m.pool.cfg.Clock.Moment(until).At
}

// isInUse reports whether Close has to leave the lease to expire.
func (m *Manager) isInUse(now clock.Moment) bool {
	for h := range m.holds {
		if h.running || now.At < h.keptUntil {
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
// has asked for it by MaxHold, a Section must not go on once the store may free the key.
func (h *Hold) guardSection() {
	if h.code != Section || h.isWatched() || h.loss.why == reasonMaxHold {
		return
	}
	m := h.manager
	if h.loss.why != reasonClosed {
		h.endProgram(h.loss.err)
		return
	}
	// Close leaves the lease to expire, so the section is safe until then.
	now := m.now()
	if h.maxHoldEnd <= m.term.validUntil(now) {
		return
	}
	h.outlivesLease = true
	h.watch.overdueTimer = time.AfterFunc(sleep.Later(m.term.validFor(now)-LossMargin), func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		h.checkLeftLease()
	})
}

// checkLeftLease ends the program if a Section still runs at the end of the lease that Close has
// left.
func (h *Hold) checkLeftLease() {
	m := h.manager
	if h.outlivesLease && h.running && m.term.validFor(m.now()) <= LossMargin {
		h.outlivesLease = false
		h.endProgram(fmt.Errorf("%w, and the lease has expired since", h.loss.err))
	}
}

// endProgram panics in a goroutine of its own, where nothing can recover the panic or delay it.
func (h *Hold) endProgram(loss error) {
	if h.fatal = h.manager.pool.cfg.Fatal(loss); h.fatal != nil {
		go func(err error) { panic(err) }(h.fatal)
	}
}

// Fatal returns the error with which a loss of h is ending the program, or nil.
func (h *Hold) Fatal() error {
	h.manager.mu.Lock()
	defer h.manager.mu.Unlock()
	return h.fatal
}
