package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/parallel"
)

// closePatience is the longest time for which Close waits for the end of a MinHold.
const closePatience = 10 * time.Second

var errStrayPark = errors.New("an Export that failed may keep the key locked for longer than MinHold")

// Close closes Config.Work, and ends every section as lost. It releases the leases, or leaves them locked
// for the rest of MinHold. It waits for that and for Config.Work, until ctx has ended and UnlockTimeout has
// passed, or until every term has ended. It returns the unknown outcomes, and can be called again.
func (p *Pool) Close(ctx context.Context) error {
	defer p.stopBackground()
	begun := time.Now()
	p.cfg.Work.Close()
	keepers, longestTTL := p.list()

	bound, stop := withUnlockTimeout(ctx, begun, begun.Add(longestTTL+UnlockTimeout))
	defer bound.Cancel(nil)
	defer stop()

	err := closeAll(ctx, bound, keepers, min(closePatience, longestTTL))
	if running := p.cfg.Work.Wait(bound); running > 0 {
		unfinished := fmt.Errorf("close session: %d calls under way: %w", running, cmp.Or(ctx.Err(), fail.ErrUnknown))
		return fail.Summarize([]error{err, unfinished})
	}
	return err
}

// closeAll closes the keepers. Those that wait for the end of MinHold are closed again then, apart
// from the rest, so that neither kind holds up the other.
func closeAll(ctx, bound context.Context, keepers []*Keeper, mayWait time.Duration) error {
	if deadline, ok := ctx.Deadline(); ok {
		mayWait = min(mayWait, time.Until(deadline))
	}
	errs := make([]error, len(keepers))

	var waiting sync.WaitGroup
	var due parallel.Queue
	closeAgain := func(i int, at time.Time) {
		waiting.Add(1)
		wait, cancel := context.WithDeadline(ctx, at)
		context.AfterFunc(wait, func() {
			cancel()
			due.Start(func() {
				defer waiting.Done()
				_, errs[i] = keepers[i].close(ctx, bound, 0)
			})
		})
	}

	parallel.Each(bound, len(keepers), func(bound context.Context, i int) {
		var again time.Time
		again, errs[i] = keepers[i].close(ctx, bound, mayWait)
		if !again.IsZero() {
			closeAgain(i, again)
		}
	})
	waiting.Wait()
	return fail.Summarize(errs)
}

// close releases the lease, or leaves it locked for the rest of MinHold. If that ends within mayWait and
// the key would stay locked for longer, it returns the time at which to call it again.
func (k *Keeper) close(ctx, bound context.Context, mayWait time.Duration) (again time.Time, err error) {
	k.loseByClose()

	k.mu.Lock()
	defer k.unlockAndReport(k.section)
	switch {
	case k.state == minHolding:
		again, err = k.closeMinHold(ctx, bound, mayWait)
	case k.state.awaitsRelease():
		err = k.releaseAndWait(ctx, bound)
		if k.state == done && k.section != nil {
			k.section.seat.Forget()
		}
	}
	if errors.Is(err, backend.ErrLost) {
		err = nil // nothing is left undone
	}
	return again, err
}

// loseByClose ends the section. It is a step of its own, so that the holder and the observer learn of the
// end before the release.
func (k *Keeper) loseByClose() {
	k.mu.Lock()
	s := k.section
	defer k.unlockAndReport(s)
	now := k.now()
	if k.state == held && s.lasts(now) {
		k.lose(now.At, closed, nil)
	}

	withinMinHold := s != nil && now.At < s.minHoldEnd
	switch {
	case k.state == idle:
		k.enter(releasePending)
	case k.state == releasePending && withinMinHold:
		k.enter(minHolding)
	case k.state == minHolding && !withinMinHold:
		k.enter(releasePending)
	}
}

// closeMinHold is close for a lease whose MinHold has not passed.
func (k *Keeper) closeMinHold(ctx, bound context.Context, mayWait time.Duration) (again time.Time, err error) {
	err = k.secureMinHold(ctx, bound)
	if errors.Is(err, backend.ErrLost) {
		k.reportMinHold(err)
	}
	if k.state != minHolding {
		return time.Time{}, err
	}
	if err == nil && k.outlastsMinHold(k.need()) {
		// Only a release would free the key on time.
		end := k.section.minHoldEnd
		if end-k.elapsed() < mayWait {
			return k.pool.cfg.Clock.Time(end), nil
		}
		if k.lastEnd > end+k.policy.TTL { // more than an ordinary term explains
			err = fail.WithKey("unlock", k.key, errStrayPark)
		}
	}
	k.enter(done)
	return time.Time{}, err
}
