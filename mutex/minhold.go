package mutex

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// leastForMinHold is how much of a term has to be left, if there is a MinHold: all of that, or
// most of a new term, since no answer comes in no time.
func (s *Session) leastForMinHold() time.Duration { return min(s.opts.MinHold, s.opts.TTL/8*7) }

// renewForMinHold renews a grant that could be over before Options.MinHold is: one whose
// term is shorter than what was asked for, or that took long to come. A renewal
// may do that, too, so it is repeated, but not for ever.
func (c *lockCall) renewForMinHold(ctx context.Context, t term) (term, error) {
	least := c.s.leastForMinHold()
	for range 3 {
		if now := c.s.clock.now(); t.ends(now)-now.at >= least {
			break
		}
		c.startTerm()
		t.lease.Start, t.lease.TTL, t.start = c.want.Start, c.s.opts.TTL, c.start
		switch err := c.s.backend.Renew(ctx, t.lease); {
		case errors.Is(err, ErrLost): // nobody had been told of the grant
			return t, &backend.Error{Op: "acquire", Key: c.key, Err: errLate}
		case err != nil:
			return t, withKey("renew", c.key, err)
		}
	}
	return t, nil
}

// minHoldEnd is until when Options.MinHold keeps the key.
func (h *Hold) minHoldEnd() time.Duration { return h.since + h.s.opts.MinHold }

// keepLocked leaves the key locked until MinHold has passed, though its holder has unlocked it. If
// the term ends before, it is renewed at once for as long as the backend allows, so that as much
// as can be of MinHold is left if the process ends now. h.mu is held.
func (h *Hold) keepLocked(ctx, bound context.Context) error {
	if h.leaseState == releasing { // another Unlock is doing this
		if err := h.beginCall(bound); err == nil {
			h.endCall()
		}
		return h.lostError()
	}
	h.leaseState, h.maxHoldEnd = releasing, math.MaxInt64 // MaxHold is for holders
	err := h.prolong(ctx, bound)
	if errors.Is(err, ErrLost) {
		h.leaseState = done
		h.setLost(Taken, err)
		return h.lostError()
	}
	if h.leaseState == releasing { // and not closed meanwhile
		h.leaseState = kept
		h.planKept(err)
	}
	return nil
}

// prolong renews the lease if its term ends before MinHold: for the rest of that, or as much of it
// as the backend allows.
func (h *Hold) prolong(ctx, bound context.Context) error {
	if err := h.beginCall(bound); err != nil {
		return err
	}
	defer h.endCall()
	clock := time.Now()
	now := h.s.clock.moment(clock)
	if h.term.ends(now) >= h.minHoldEnd() {
		return nil
	}
	rest := (h.minHoldEnd() - now.at + time.Millisecond - 1).Truncate(time.Millisecond)
	t := h.term
	t.lease.Start, t.lease.TTL, t.start = clock, min(max(rest, backend.MinTTL), backend.MaxTTLOf(h.s.backend)), now
	err := h.call(ctx, bound, OpRenew, h.s.backend.Renew, t.lease)
	if err == nil {
		h.term = t
	}
	return err
}

// planKept sets when the lease of a hold that has ended is renewed next, after the last time was
// answered with err, or when it is released.
func (h *Hold) planKept(err error) {
	now := h.s.clock.now()
	valid := h.term.validUntil(now)
	switch {
	case h.term.ends(now) >= h.minHoldEnd():
		h.renewAt = h.minHoldEnd()
	case err != nil:
		h.planRetry(now.at, valid)
	default:
		every := validityOf(h.term.lease.TTL) / 3
		h.renewAt = h.term.start.at + every - h.jitter(every/10)
	}
	h.schedule(h.renewAt - now.at)
}

// keptDue says whether the lease that MinHold keeps has to be renewed now. It releases the one that
// was kept for long enough, and forgets the one whose term is over, since no renewal succeeded.
func (h *Hold) keptDue(now, valid time.Duration) bool {
	switch {
	case h.leaseState != kept || h.s.opts.MinHold == 0:
	case now >= h.minHoldEnd():
		h.releaseInBackground(h.baseContext())
		h.s.forgetKept(h)
	case now >= valid:
		h.leaseState = done
		h.s.forgetKept(h)
	case now >= h.renewAt:
		return true
	default:
		h.schedule(h.renewAt - now)
	}
	return false
}

// renewKept renews the lease that MinHold keeps. Nobody waits for it.
func (h *Hold) renewKept(valid time.Duration) {
	ctx, cancel := context.WithTimeout(h.baseContext(), max(valid-h.s.clock.now().at, time.Millisecond)/2)
	defer cancel()
	h.cancelRenewal = cancel
	err := h.prolong(context.Background(), ctx)
	h.cancelRenewal = nil
	switch {
	case h.leaseState != kept: // closed meanwhile
	case errors.Is(err, ErrLost):
		h.leaseState = done
		h.s.forgetKept(h)
	default:
		h.planKept(err)
	}
}

// closeKept leaves the key locked, though the session is closed: for the rest of MinHold, or as
// much of it as the backend allows.
func (h *Hold) closeKept(ctx, bound context.Context) error {
	if h.cancelRenewal != nil {
		h.cancelRenewal()
	}
	err := h.prolong(ctx, bound)
	h.leaseState = done
	h.cohort.timer.stop()
	if errors.Is(err, ErrLost) {
		return nil
	}
	return err
}
