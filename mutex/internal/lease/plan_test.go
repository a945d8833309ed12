package lease

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// verdict is what a manager has done after a renewal.
type verdict string

const (
	keepTimer   verdict = "keep the timer"
	setTimer    verdict = "set the timer"
	loseHold    verdict = "lose the hold"
	forgetLease verdict = "forget the lease"
)

func verdictOf(m *Manager) verdict {
	switch {
	case m.hold != nil && m.hold.loss != nil:
		return loseHold
	case m.state == stateDone:
		return forgetLease
	case m.timerAt != 0:
		return setTimer
	}
	return keepTimer
}

// In each test case a lease was granted at 0 s for 10 s. A renewal began at 3 s, and its outcome is
// known at 4 s.
func TestAfterRenewalPlansTheNextStep(t *testing.T) {
	const s = time.Second
	termAt := func(start, ttl time.Duration) Term {
		return Term{Lease: backend.Lease{Owner: "an owner", TTL: ttl}, Start: clock.Moment{At: start}}
	}
	type purpose struct {
		state                  state
		minHoldEnd, maxHoldEnd time.Duration
	}
	var (
		holding  = purpose{state: stateHeld, maxHoldEnd: Unbounded}
		ending   = purpose{state: stateHeld, maxHoldEnd: 12 * s}
		keeping  = purpose{state: stateMinHolding, minHoldEnd: 60 * s}
		starting = purpose{state: stateIdle}
	)
	const (
		rest       = 57 * s // the rest of MinHold
		firstRetry = 4*s + validity/64
	)
	for name, c := range map[string]struct {
		need            purpose
		renewal         renewal
		slept           time.Duration // how long the machine was suspended since the renewal began
		lastEnd         time.Duration
		want            verdict
		wantLockedUntil time.Duration // the key is certain to be locked until then
		from, to        time.Duration // bounds of the next renewal's time; zero if there is none
		failures        int
	}{
		"renewed": {need: holding, renewal: renewal{renewed: true},
			want: setTimer, wantLockedUntil: 13 * s, from: 3*s + validity*3/10, to: 3*s + validity/3},
		"renewed up to MaxHold": {need: ending, renewal: renewal{renewed: true},
			want: setTimer, wantLockedUntil: 13 * s},
		"renewed before a hold": {need: starting, renewal: renewal{renewed: true},
			want: keepTimer, wantLockedUntil: 13 * s},
		"no answer": {need: holding, renewal: renewal{err: errLinkDown},
			want: setTimer, wantLockedUntil: 10 * s, from: 4*s + validity/128, to: firstRetry, failures: 1},
		"no answer, and a suspension has left 40 ms": {need: holding, renewal: renewal{err: errLinkDown}, slept: validity - 4040*ms,
			want: setTimer, wantLockedUntil: 4142 * ms, from: 4010 * ms, to: 4020 * ms, failures: 1},
		"taken": {need: holding, renewal: renewal{err: backend.ErrLost},
			want: loseHold, wantLockedUntil: 10 * s},
		"an Export has failed": {need: holding, renewal: renewal{park: time.Hour, unplanned: true, err: errLinkDown},
			want: keepTimer, wantLockedUntil: 10 * s},
		"parked": {need: keeping, renewal: renewal{park: rest, parked: true}, lastEnd: 60 * s,
			want: forgetLease, wantLockedUntil: 60 * s},
		"parked after a longer park": {need: keeping, renewal: renewal{park: rest, parked: true}, lastEnd: time.Hour,
			want: setTimer, wantLockedUntil: 60 * s},
		"the park may end late": {need: keeping, renewal: renewal{park: rest, parked: true, parkNeedsRelease: true},
			want: setTimer, wantLockedUntil: 60 * s},
		"the park has to be repeated": {need: keeping, renewal: renewal{park: rest, parked: true, repeatAfter: 5 * s},
			want: setTimer, wantLockedUntil: 60 * s, from: 8 * s, to: 8 * s},
		"a term bridges a failed park": {need: keeping, renewal: renewal{park: rest, renewed: true, err: errLinkDown},
			want: setTimer, wantLockedUntil: 13 * s, from: 4*s + validity/128, to: firstRetry, failures: 1},
		"the backend can't park": {need: keeping, renewal: renewal{park: rest, renewed: true},
			want: setTimer, wantLockedUntil: 13 * s, from: 3*s + validity*3/10, to: 3*s + validity/3},
		"taken during MinHold": {need: keeping, renewal: renewal{park: rest, err: backend.ErrLost},
			want: forgetLease, wantLockedUntil: 10 * s},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, Policy{})
				m := r.manager
				m.state = c.need.state
				m.renewalState = renewalState{term: termAt(0, ttl), latestPossibleEnd: c.lastEnd}
				if m.state != stateIdle {
					m.hold = &Hold{manager: m, callbacks: &r.callbacks, minHoldEnd: c.need.minHoldEnd, maxHoldEnd: c.need.maxHoldEnd}
				}
				now := clock.Moment{At: 4 * s, Suspended: c.slept}
				c.renewal.term = termAt(3*s, ttl)
				m.afterRenewal(c.renewal, now)
				if got := verdictOf(m); got != c.want {
					t.Errorf("got verdict %q, want %q", got, c.want)
				}
				if got := m.lockedUntil(now); got != c.wantLockedUntil {
					t.Errorf("locked until %v, want %v", got, c.wantLockedUntil)
				}
				if m.renewAt < c.from || m.renewAt > c.to {
					t.Errorf("the next renewal is at %v, want from %v to %v", m.renewAt, c.from, c.to)
				}
				if m.failures != c.failures {
					t.Errorf("got %d failures, want %d", m.failures, c.failures)
				}
			})
		})
	}
}
