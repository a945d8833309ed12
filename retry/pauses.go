package retry

import (
	"context"
	"errors"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// pauseSchedule produces the pauses between the attempts of one call.
type pauseSchedule struct {
	policy  Policy
	backOff backoff.BackOff // nil until the first pause
	stopped bool
}

// next returns the next pause. Once it has returned backoff.Stop, it always does.
func (p *pauseSchedule) next() time.Duration {
	if p.stopped {
		return backoff.Stop
	}
	if p.backOff == nil {
		p.backOff = p.policy()
		p.backOff.Reset()
	}
	pause := p.backOff.NextBackOff()
	p.stopped = pause == backoff.Stop
	return pause
}

// waitOutOutage sleeps through the policy's pauses until outageEnd, without making attempts in
// between. It returns early if the policy stops, or if the next pause would outlast the term of l.
// The caller then makes another attempt, to get an up-to-date error. waitOutOutage returns false
// only if ctx ends while it sleeps.
func (p *pauseSchedule) waitOutOutage(ctx context.Context, outageEnd time.Time, l backend.Lease) bool {
	for time.Now().Before(outageEnd) {
		pause := p.next()
		if pause == backoff.Stop || l.Ended(time.Now().Add(pause)) {
			break
		}
		// Sleep for at least a millisecond, so that the loop does not spin if the policy's pauses
		// are zero.
		if !sleep.For(ctx, max(pause, time.Millisecond)) {
			return false
		}
	}
	return true
}

// outageEnd returns the earliest time at which the outage reported by err can end, or the zero time
// if that is unknown.
func outageEnd(err error) time.Time {
	left := backend.UnavailableFor(err)
	if left <= 0 || !errors.Is(err, backend.ErrUnavailable) {
		return time.Time{}
	}
	return time.Now().Add(left)
}

// isTooLate reports whether an attempt at t would come after the term of l or the deadline of ctx.
func isTooLate(ctx context.Context, l backend.Lease, t time.Time) bool {
	deadline, hasDeadline := ctx.Deadline()
	return l.Ended(t) || hasDeadline && !t.Before(deadline)
}
