package suite

import (
	"context"
	"sync"
	"time"
)

// allowanceTime is the real-time budget that all runWithinAllowance cases share. It is under a
// minute, to leave time for cleaning up after a case that is cut off.
const allowanceTime = 50 * time.Second

// minCallsPerCase is about how many calls a load case needs for setup, one round and cleanup.
const minCallsPerCase = 16

const timeUsedUpReason = "the store is so slow that the random sequences and the checks of size have used up their minute"

// timeAllowance counts the time in which at least one runWithinAllowance case runs, from the
// creation of its clients to the end of its clean-up.
type timeAllowance struct {
	mu      sync.Mutex
	running int
	end     time.Time     // when the allowance runs out; valid only while a case runs
	spent   time.Duration // valid while no case runs
}

// enter starts charging time to the allowance, until leave. end is when the allowance runs out.
func (a *timeAllowance) enter() (end time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.running == 0 {
		a.end = time.Now().Add(allowanceTime - a.spent)
	}
	a.running++
	return a.end
}

func (a *timeAllowance) leave() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running--
	a.spent = allowanceTime - time.Until(a.end)
}

// allowanceUsedUp reports whether the current case has exhausted the shared time allowance.
func (h Harness) allowanceUsedUp() bool {
	return !h.allowanceEnd.IsZero() && !time.Now().Before(h.allowanceEnd)
}

// applyTimeAllowance sets the case's deadline to the end of the shared allowance, or skips the case
// if too little is left. A case that needs a missing feature is left alone, to report the lack.
func (t *trial) applyTimeAllowance() {
	if t.h.allowanceEnd.IsZero() || t.needs&t.h.pace.lacks != 0 {
		return
	}
	if time.Until(t.h.allowanceEnd) < minCallsPerCase*t.h.pace.callTime {
		t.notChecked(timeUsedUpReason)
	}
	ctx, cancel := context.WithDeadline(t.ctx, t.h.allowanceEnd)
	t.ctx = ctx
	t.Cleanup(cancel)
}

// capByAllowance returns how long a loop may run: limit, or less if the shared time allowance is
// nearly used up. It leaves most of the remaining time for the rest of the case.
func (t *trial) capByAllowance(limit time.Duration) time.Duration {
	if t.h.allowanceEnd.IsZero() {
		return limit
	}
	return min(limit, time.Until(t.h.allowanceEnd)/5)
}
