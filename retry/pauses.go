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

// waitOutOutage sleeps through further pauses until an outage ends, and so skips the attempts that
// would fall within it. It returns early if the policy stops, or if the next pause would outlast
// the term of l. The attempt that follows then gets a fresh error. waitOutOutage returns false if
// ctx ends first.
func (p *pauseSchedule) waitOutOutage(ctx context.Context, outageEnd time.Time, l backend.Lease) bool {
	for time.Now().Before(outageEnd) {
		pause := p.next()
		if pause == backoff.Stop || l.Ended(time.Now().Add(pause)) {
			break
		}
		if !sleep.For(ctx, max(pause, time.Millisecond)) { // a policy without pauses must not spin
			return false
		}
	}
	return true
}

// outageEnd returns when the outage that err reports will end at the earliest, or the zero time if
// that is unknown.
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
