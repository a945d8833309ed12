package mutex

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/internal/jitter"
)

// planRenewal sets the time of the next renewal after the last one succeeded: a third
// of the validity after its start, less up to a tenth, so that processes that began
// together do not stay together. It lies on a grid that all holds of the session
// share: those due in one step are renewed together, and a backend may send them as one.
func (h *Hold) planRenewal() {
	valid := validityOf(h.term.lease.TTL)
	every := h.s.opts.RenewEvery
	if every < 0 || h.term.start.at+valid >= h.maxHoldEnd {
		h.renewAt = 0
		return
	}
	if every == 0 || every >= valid {
		every = valid / 3
	}
	step := every / 128
	h.renewAt = (h.term.start.at + every - h.jitter(every/10-step)).Truncate(step)
}

// planRetry sets the time of the next try after one failed: soon, then less often,
// and always before half of what is left has passed.
func (h *Hold) planRetry(now, valid time.Duration) {
	wait := validityOf(h.s.opts.TTL) / 64 << min(h.renewFailures, 3)
	wait = min(wait, (h.capToMaxHold(valid)-now)/2)
	h.renewFailures++
	h.renewAt = now + max(wait-h.jitter(wait/2), time.Millisecond)
}

// jitter returns a random time below most. The owner is random, so its first bytes are seed
// enough.
func (h *Hold) jitter(most time.Duration) time.Duration {
	h.draws++
	return jitter.Of(h.term.lease.Owner[:8], int(h.draws), most)
}

// nextTick returns when the timer has to fire: for a renewal, a description, or the end of
// validity.
func (h *Hold) nextTick(valid time.Duration) time.Duration {
	at := h.capToMaxHold(valid) - lossMargin
	if h.renewAt > 0 && h.renewAt < at {
		at = h.renewAt
	}
	if h.describeAt > 0 && h.describeAt < at {
		at = h.describeAt
	}
	return at
}

// schedule has tick called after wait.
func (h *Hold) schedule(wait time.Duration) { h.cohort.timer.reset(wait) }

// tick is what the timer calls: it notices the loss, asks for a renewal, or sees to what is
// left of a hold that has ended.
func (h *Hold) tick() {
	if h.renewalDue() {
		h.s.renewals.serve(h, (*Hold).renew)
	}
}

// renewalDue does all that tick does without calling the backend.
func (h *Hold) renewalDue() bool {
	h.mu.Lock()
	defer h.unlockAndReport()
	now := h.s.clock.now()
	valid := h.checkExpiry(now)
	if h.state != held {
		h.cleanUp(now.at, valid)
		return h.keptDue(now.at, valid)
	}
	if h.descriptionDue(now.at) {
		go h.s.descriptions.serve(h, (*Hold).describe)
	}
	due := h.renewAt > 0 && now.at >= h.renewAt
	if due {
		h.renewAt = 0 // until this one is answered
	}
	h.schedule(h.nextTick(valid) - now.at)
	return due
}

// renew makes one attempt to start the term anew, while the timer looks out for
// the loss. Its context is cancelled by the end of the hold alone, and leaves time
// for another attempt.
func (h *Hold) renew() {
	h.mu.Lock()
	defer h.unlockAndReport()
	clock := time.Now()
	now := h.s.clock.moment(clock)
	valid := h.checkExpiry(now)
	if h.leaseState == kept && h.s.opts.MinHold > 0 {
		h.renewKept(valid)
	}
	if h.state != held || h.exporting {
		return
	}
	t := h.term
	t.lease.Start, t.lease.TTL, t.start = clock, h.s.opts.TTL, now
	ctx, cancel := context.WithTimeout(h.baseContext(), (h.capToMaxHold(valid)-now.at)/2)
	defer cancel()
	h.calling, h.cancelRenewal = true, cancel
	err := h.call(context.Background(), ctx, OpRenew, h.s.backend.Renew, t.lease)
	h.cancelRenewal = nil
	h.endCall()
	h.renewed(t, err)
}

// renewed takes the answer to a renewal. It changes nothing if the hold is over.
func (h *Hold) renewed(t term, err error) {
	now := h.s.clock.now()
	valid := h.checkExpiry(now)
	if h.state != held {
		return
	}
	switch {
	case err == nil:
		h.renewFailures, h.renewErr = 0, nil
		if later := t.validUntil(now); later > valid {
			valid = later
			h.term.lease.Start, h.term.lease.TTL, h.term.start = t.lease.Start, t.lease.TTL, t.start
		}
		h.planRenewal()
	case errors.Is(err, ErrLost):
		h.lose(now.at, Taken, err)
		return
	default:
		h.renewErr = err
		h.planRetry(now.at, valid)
	}
	h.schedule(h.nextTick(valid) - now.at)
}
