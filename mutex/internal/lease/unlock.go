package lease

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/lazy"
)

// UnlockTimeout is the time that a release may take although the caller's context has ended.
const UnlockTimeout = time.Second

// Unlock ends the section, and then hands the lease over, keeps it for MinHold or releases it. It waits
// for the backend until ctx has ended and UnlockTimeout has passed since begun, but not past validity.
//
// It returns the error of the loss if the section was lost. After any other error the release is not
// confirmed, and Unlock or RetryRelease can repeat it. Once the release goes on in the background, a
// further Unlock returns nil without waiting for it.
func (s *Section) Unlock(ctx context.Context, begun time.Time) error {
	k := s.keeper
	k.mu.Lock()
	s.busy++ // the observer learns of the end when it is clear whether the lock was lost
	defer func() {
		s.busy--
		k.unlockAndReport(s)
	}()
	s.endWatch()
	if s.cohort != nil {
		return s.cohort.unlock(ctx, s, begun)
	}
	return k.unlock(ctx, s, begun)
}

// unlock is Unlock of a section that has, or had, the lease to itself.
func (k *Keeper) unlock(ctx context.Context, s *Section, begun time.Time) (err error) {
	now := k.now()
	endsNow := s.lasts(now) // otherwise it was lost, exported or unlocked before
	if endsNow {
		s.end(now.At)
		k.afterSection(s, now)
	}
	if k.section != s {
		return nil // the lease was handed over
	}

	defer func() { // also if the backend panics
		repeatable := err != nil && k.state == unconfirmed
		s.seat.Open(repeatable)
	}()
	if s.loss != nil {
		// No answer could change the result, so the caller does not wait for one.
		if k.state == releasePending {
			k.discard(ctx)
		}
		return s.loss.err
	}
	if s.provisional {
		k.giveBack(ctx, now)
		return nil
	}
	if endsNow && k.releaseAsync(ctx) {
		return nil
	}

	left := k.term.validFor(now)
	if left <= 0 {
		left = UnlockTimeout // a repeated Unlock
	}
	bound, stop := withUnlockTimeout(ctx, begun, k.pool.cfg.Clock.Time(now.At+left))
	defer bound.Cancel(nil)
	defer stop()

	switch {
	case k.state.awaitsRelease():
		err = k.releaseAndWait(ctx, bound)
	case k.state == minHolding && endsNow:
		err = k.beginMinHold(ctx, bound)
	case k.state == minHolding && s.busy > 1:
		_ = k.awaitTurn(bound) // the first Unlock is still at work, and may find a loss
	}
	if errors.Is(err, backend.ErrLost) {
		s.noteLoss(taken, err)
	}
	return cmp.Or(s.lossError(), err)
}

// afterSection decides what becomes of the lease when its holder has unlocked it in time. The lease leaves
// the state held in each case, which cancels a renewal in progress.
func (k *Keeper) afterSection(s *Section, now clock.Moment) {
	if now.At < s.minHoldEnd {
		k.enter(minHolding)
		return
	}
	if !k.handOver(s, now) {
		k.enter(releasePending)
	}
}

// withUnlockTimeout returns a context for work that has to be done even if ctx has ended, as in a process
// that got SIGTERM. It has the values of ctx. It ends when ctx has ended and UnlockTimeout has passed since
// begun, or else at the deadline.
//
// The caller must cancel it and call stop. One function for both would cost each Unlock an allocation.
func withUnlockTimeout(ctx context.Context, begun, deadline time.Time) (_ *lazy.Context, stop func() bool) {
	if ctx.Done() == nil { // it never ends
		return lazy.WithDeadline(ctx, deadline), func() bool { return true }
	}
	bound := lazy.WithDeadline(context.WithoutCancel(ctx), deadline)
	stop = context.AfterFunc(ctx, func() {
		if left := UnlockTimeout - time.Since(begun); left > 0 {
			time.AfterFunc(left, func() { bound.Cancel(nil) })
		} else {
			bound.Cancel(nil)
		}
	})
	return bound, stop
}
