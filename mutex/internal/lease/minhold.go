package lease

import (
	"context"
	"errors"
	"fmt"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Policy.MinHold keeps a key locked after its section has ended. If the term is too short for that, the
// keeper parks the lease for the rest of MinHold, so that the process may end. Usually it then forgets
// the lease; afterRenewal has the exceptions.

// maxTopUps limits the renewals of topUp. A slow renewal leaves too little of its term as well.
const maxTopUps = 3

// topUp renews a new grant until its term covers MinHold. No caller knows of the grant yet, so the errors
// are those of an Acquire.
func (k *Keeper) topUp(ctx context.Context) error {
	for range maxTopUps {
		if k.state != idle || k.policy.CoversMinHold(k.term, k.now()) {
			break
		}
		_, err := k.extend(ctx, ctx, k.newRenewal(noPark))
		switch {
		case errors.Is(err, backend.ErrLost):
			return fail.ErrLate
		case errors.Is(err, fail.ErrUnknown) && ctx.Err() == nil:
			return fmt.Errorf("%w: %w", backend.ErrUnavailable, err)
		case err != nil:
			return err
		}
	}
	return nil
}

// beginMinHold is secureMinHold for Unlock. It returns only a loss, since the timer goes on trying after
// any other failure.
func (k *Keeper) beginMinHold(ctx, bound context.Context) error {
	err := k.secureMinHold(ctx, bound)
	if errors.Is(err, backend.ErrLost) {
		return err
	}
	k.planMinHoldDescription()
	k.reportMinHold(err)
	return nil
}

// secureMinHold makes sure that the key stays locked until MinHold has passed, even if the process
// ends next. A backend that can't park allows that only for its largest term.
func (k *Keeper) secureMinHold(ctx, bound context.Context) error {
	k.schedule(k.now())
	return k.withResends(bound, func() error {
		err := k.awaitTurn(bound)
		now := k.now()
		end := k.section.minHoldEnd
		if k.state != minHolding || k.lockedUntil(now) >= end {
			return nil
		}
		if err != nil {
			// The timer takes over, as soon as the call in progress allows.
			k.renewAt = now.At
			k.schedule(now)
			return fail.Unanswered(ctx, "renew", k.key, err)
		}
		_, err = k.extend(ctx, bound, k.newRenewal(end-now.At))
		return err
	})
}

// renewMinHold is the timer's attempt to park the lease, or to repeat its park.
func (k *Keeper) renewMinHold(now clock.Moment) {
	s := k.section
	termSuffices := !k.wasParked() && k.term.ends(now) >= s.minHoldEnd
	if now.At >= s.minHoldEnd || termSuffices {
		return
	}
	_, err := k.extend(context.Background(), s.background(), k.newRenewal(s.minHoldEnd-now.At))

	// It is no fault if Close or the end of MinHold has cancelled the call.
	beingReleased := k.state != minHolding && k.state != done
	if !k.pool.cfg.Work.Closed() && !beingReleased {
		k.reportMinHold(err)
	}
}

// endMinHold acts when MinHold has passed, or the server may have freed the key before that.
func (k *Keeper) endMinHold(now clock.Moment) {
	if now.At >= k.section.minHoldEnd {
		k.discard(k.section.background())
		return
	}
	k.enter(done)
	k.reportMinHold(k.pool.cfg.Errors.Lost(k.key, expired, k.renewErr))
}

// reportMinHold takes the outcome of an attempt. It tells Config.Report when MinHold is in doubt, when it
// is safe again, and when it has ended early.
func (k *Keeper) reportMinHold(err error) {
	if errors.Is(err, backend.ErrLost) {
		k.report(fmt.Errorf("MinHold has ended early, so the job may run again: %w", err))
		return
	}
	var doubt error
	if err != nil && k.lockedUntil(k.now()) < k.section.minHoldEnd {
		doubt = fmt.Errorf("MinHold is not confirmed, and may end early: %w", err)
	}
	if news := k.minHoldNews.Note(doubt, k.pool.cfg.Errors.Recovered); news != nil {
		k.report(news)
	}
}

// warnIfUnparked tells Config.Report, once for the pool, if the successful attempt r shows that MinHold
// lasts only while the process renews it.
func (k *Keeper) warnIfUnparked(r renewal) {
	maxTTL := k.pool.cfg.MaxTTL
	if k.state != minHolding || r.parked || r.park <= maxTTL {
		return
	}
	warnedBefore := k.pool.unparked.Swap(true)
	if !warnedBefore {
		k.report(fmt.Errorf("MinHold ends at most %v after the program does, since the backend or a layer over it can't "+
			"park (%w): keep the program running, or make the layer with backend.NewLayer", maxTTL, errors.ErrUnsupported))
	}
}
