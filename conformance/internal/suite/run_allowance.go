package suite

import (
	"context"
	"sync"
	"time"
)

// allowanceTime is the real time that the rationed cases of a run share. The rest of a minute is for
// the clean-up of a case that is cut off.
const allowanceTime = 50 * time.Second

// minCallsPerCase is about the number of calls in a row with which a rationed case sets up, plays one round and cleans up.
const minCallsPerCase = 16

const noAllowanceReason = "the store is so slow that the random sequences and the checks of size have used up their minute"

// timeAllowance counts the time in which at least one rationed case runs, from the making of its clients
// to the end of its clean-up.
type timeAllowance struct {
	mu      sync.Mutex
	running int
	end     time.Time     // while a case runs
	spent   time.Duration // while none does
}

// enter counts time until leave is called. It returns when the allowance will be used up.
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

// allowanceUsedUp reports whether a rationed case has run into the end of the allowance.
func (h Harness) allowanceUsedUp() bool {
	return !h.allowanceEnd.IsZero() && !time.Now().Before(h.allowanceEnd)
}

// applyAllowance ends a rationed case at once if too little time is left for it, and otherwise makes its
// context end with the allowance. A case that the backend does not offer goes on to say that.
func (t *trial) applyAllowance() {
	if t.h.allowanceEnd.IsZero() || t.needs&t.h.pace.lacks != 0 {
		return
	}
	if time.Until(t.h.allowanceEnd) < minCallsPerCase*t.h.pace.callTime {
		t.notChecked(noAllowanceReason)
	}
	ctx, cancel := context.WithDeadline(t.ctx, t.h.allowanceEnd)
	t.ctx = ctx
	t.Cleanup(cancel)
}

// capByAllowance returns how long a loop may go on: for limit, or less if the allowance is nearly used up. It
// leaves most of that for the rest of the case.
func (t *trial) capByAllowance(limit time.Duration) time.Duration {
	if t.h.allowanceEnd.IsZero() {
		return limit
	}
	return min(limit, time.Until(t.h.allowanceEnd)/5)
}
