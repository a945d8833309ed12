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

// Close closes Config.Work, and ends every hold as lost. It releases the leases, or leaves them locked
// for the rest of MinHold. It waits for that and for Config.Work, until ctx has ended and UnlockTimeout has
// passed, or until every term has ended. It returns the unknown outcomes, and can be called again.
func (p *Pool) Close(ctx context.Context) error {
	defer p.stopBackground()
	begun := time.Now()
	p.cfg.Work.Close()
	managers, longestTTL := p.list()

	bound, stop := withUnlockTimeout(ctx, begun, begun.Add(longestTTL+UnlockTimeout))
	defer bound.Cancel(nil)
	defer stop()

	err := closeAll(ctx, bound, managers, min(closePatience, longestTTL))
	if running := p.cfg.Work.Wait(bound); running > 0 {
		unfinished := fmt.Errorf("close session: %d calls under way: %w", running, cmp.Or(ctx.Err(), fail.ErrUnknown))
		return fail.Summarize([]error{err, unfinished})
	}
	return err
}

// closeAll closes the managers. Those that wait for the end of MinHold are closed again then, apart
// from the rest, so that neither kind holds up the other.
func closeAll(ctx, bound context.Context, managers []*Manager, mayWait time.Duration) error {
	if deadline, ok := ctx.Deadline(); ok {
		mayWait = min(mayWait, time.Until(deadline))
	}
	errs := make([]error, len(managers))

	var waiting sync.WaitGroup
	var due parallel.Queue
	closeAgain := func(i int, at time.Time) {
		waiting.Add(1)
		wait, cancel := context.WithDeadline(ctx, at)
		context.AfterFunc(wait, func() {
			cancel()
			due.Start(func() {
				defer waiting.Done()
				_, errs[i] = managers[i].close(ctx, bound, 0)
			})
		})
	}

	parallel.Each(bound, len(managers), func(bound context.Context, i int) {
		var again time.Time
		again, errs[i] = managers[i].close(ctx, bound, mayWait)
		if !again.IsZero() {
			closeAgain(i, again)
		}
	})
	waiting.Wait()
	return fail.Summarize(errs)
}

// close releases the lease, or leaves it locked for the rest of MinHold. If that ends within mayWait and
// the key would stay locked for longer, it returns the time at which to call it again.
func (m *Manager) close(ctx, bound context.Context, mayWait time.Duration) (again time.Time, err error) {
	m.loseByClose()

	m.mu.Lock()
	defer m.unlockAndReport(m.hold)
	switch {
	case m.state == minHolding:
		again, err = m.closeMinHold(ctx, bound, mayWait)
	case m.state.awaitsRelease():
		err = m.releaseAndWait(ctx, bound)
		if m.state == done && m.hold != nil {
			m.hold.callbacks.Forget()
		}
	}
	if errors.Is(err, backend.ErrLost) {
		err = nil // nothing is left undone
	}
	return again, err
}

// loseByClose ends the hold. It is a step of its own, so that the holder and the observer learn of the
// end before the release.
func (m *Manager) loseByClose() {
	m.mu.Lock()
	h := m.hold
	defer m.unlockAndReport(h)
	now := m.now()
	if m.state == held && h.lasts(now) {
		m.lose(now.At, closed, nil)
	}

	withinMinHold := h != nil && now.At < h.minHoldEnd
	switch {
	case m.state == idle:
		m.enter(releasePending)
	case m.state == releasePending && withinMinHold:
		m.enter(minHolding)
	case m.state == minHolding && !withinMinHold:
		m.enter(releasePending)
	}
}

// closeMinHold is close for a lease whose MinHold has not passed.
func (m *Manager) closeMinHold(ctx, bound context.Context, mayWait time.Duration) (again time.Time, err error) {
	err = m.secureMinHold(ctx, bound)
	if errors.Is(err, backend.ErrLost) {
		m.reportMinHold(err)
	}
	if m.state != minHolding {
		return time.Time{}, err
	}
	if err == nil && m.outlastsMinHold(m.need()) {
		// Only a release would free the key on time.
		end := m.hold.minHoldEnd
		if end-m.elapsed() < mayWait {
			return m.pool.cfg.Clock.Time(end), nil
		}
		if m.lastEnd > end+m.policy.TTL { // more than an ordinary term explains
			err = fail.WithKey("unlock", m.key, errStrayPark)
		}
	}
	m.enter(done)
	return time.Time{}, err
}
