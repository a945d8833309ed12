package mutex

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Unlock ends the hold and releases the lock, or leaves it to another goroutine
// of the session that waits for it (Options.HandOver).
//
// It returns nil when that is confirmed, and a *LostError if the hold was lost
// before. After any other error the outcome is unknown; the key is then free at
// the end of its term at the latest, and Unlock can be called again to try once
// more. Otherwise a further Unlock returns the first result.
//
// With Options.MinHold the key may stay locked; Unlock renews it then if its term ends
// before, and returns nil though that is not confirmed.
//
// It works with a ctx that has ended: it waits for the answer until the later of
// ctx's end and one second, but not past the end of validity. Either way,
// renewals stop at once, and when Unlock returns other goroutines of the
// session can have the lock.
func (h *Hold) Unlock(ctx context.Context) error {
	begun := time.Now()
	h.mu.Lock()
	defer h.unlockAndReport()
	now := h.s.clock.moment(begun)
	valid := h.checkExpiry(now)
	if h.state == held {
		h.endByUnlock(now, h.s.opts.Linger)
	}
	if h.state == unlocked && h.settled() {
		return nil
	}
	defer h.s.openGate(h) // whatever becomes of the release, and if the backend panics
	if h.leaseState == exported {
		h.leaseState = done
		return nil
	}
	if h.state == lost {
		if h.leaseState == owed {
			h.releaseInBackground(ctx)
		}
		return h.lostError()
	}
	left := valid - now.at
	if left <= 0 {
		left = grace // a repeated Unlock
	}
	bound, cancel := withGrace(ctx, begun, left)
	defer cancel()
	if now.at < h.minHoldEnd() {
		return h.keepLocked(ctx, bound)
	}
	return h.release(ctx, bound)
}

// endByUnlock ends the hold, and passes its lease on if another goroutine wants it. h.mu is held.
func (h *Hold) endByUnlock(now moment, linger time.Duration) {
	h.end(unlocked, now.at)
	h.handOff(now, linger)
	if h.leaseState == owed {
		h.cohort.timer.stop()
	}
}

// settled says whether nothing is left that an Unlock could do.
func (h *Hold) settled() bool {
	return h.leaseState == inBackground || h.leaseState == kept || h.leaseState == done
}

// release releases the lease and waits for the answer as long as bound lasts.
// Of many that try at once, one does, and the others wait for its result.
func (h *Hold) release(ctx, bound context.Context) error {
	h.leaseState = releasing
	defer func() {
		if h.leaseState == releasing {
			h.leaseState = owed // the backend panicked
		}
	}()
	err := h.beginCall(bound)
	if err != nil {
		err = unanswered("unlock", h.Key(), ctx, err)
	} else {
		defer h.endCall()
		if h.settled() {
			return h.lostError()
		}
		err = h.call(ctx, bound, OpUnlock, h.sendRelease, h.term.lease)
	}
	switch {
	case err == nil:
		h.leaseState = done
	case errors.Is(err, ErrLost):
		h.leaseState = done
		if h.state != lost {
			h.setLost(Taken, err)
		}
	case h.settled(): // it is released in the background by now
		return err
	default:
		h.leaseState = unsure
		now := h.s.clock.now()
		h.schedule(h.term.validUntil(now) - now.at) // then it is forgotten
		return err
	}
	return h.lostError()
}

// sendRelease calls Release, and does so again if a connection turns out to be dead. If another has
// the key by then, though the lease would still be valid, an earlier Release has freed it.
func (h *Hold) sendRelease(ctx context.Context, l backend.Lease) error {
	for n := 1; ; n++ {
		begun := time.Now()
		err := h.s.backend.Release(ctx, l)
		if errors.Is(err, ErrLost) {
			now := h.s.clock.now()
			if (h.resent || sentAgain(err)) && now.at < h.term.validUntil(now) {
				return nil
			}
			return err
		}
		if err == nil {
			return nil
		}
		h.resent = h.resent || !backend.Unsent(err)
		if err := h.s.pauseBeforeResend(ctx, err, n, l.Owner, time.Since(begun)); err != nil {
			return err
		}
	}
}

// sentAgain says whether a layer below has sent the call more than once, as retry.Middleware may.
func sentAgain(err error) bool {
	var e interface{ SentAgain() bool }
	return errors.As(err, &e) && e.SentAgain()
}

// releaseInBackground has the session release the lease, unless that is closed: then Close
// has done so, or MinHold asks it to leave the key.
func (h *Hold) releaseInBackground(ctx context.Context) {
	if !h.s.startWork() {
		return
	}
	defer h.s.finishWork()
	h.leaseState = inBackground
	h.s.releaseLater(ctx, h.term.lease, func(ctx context.Context) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.beginCall(ctx)
	})
}

// retryInBackground has the session repeat a release that got no answer, since the caller will
// not.
func (h *Hold) retryInBackground(ctx context.Context) {
	h.mu.Lock()
	defer h.unlockAndReport()
	if h.leaseState == unsure {
		h.releaseInBackground(ctx)
		h.s.forget(h)
	}
}

// cleanUp runs when the timer of a hold fires after its end. It may run too early, if the timer
// was set before the end.
func (h *Hold) cleanUp(now, valid time.Duration) {
	switch {
	case h.leaseState == unsure && now < valid:
		h.schedule(valid - now)
	case h.leaseState == unsure:
		h.s.forget(h)
	case h.leaseState == kept && h.s.opts.MinHold == 0:
		h.endLinger()
	}
}
