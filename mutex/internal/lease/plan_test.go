package lease

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// In each test case a lease was granted at 0 s for 10 s. A renewal began at 3 s, and its outcome is
// known at 4 s.
func TestAfterRenewalPlansTheNextStep(t *testing.T) {
	const s = time.Second
	termAt := func(start, ttl time.Duration) Term {
		return Term{Lease: backend.Lease{Owner: "an owner", TTL: ttl}, Start: clock.Moment{At: start}}
	}
	policy := &Policy{TTL: ttl}
	var (
		holding  = leasePurpose{state: stateHeld, policy: policy, maxHoldEnd: Unbounded}
		ending   = leasePurpose{state: stateHeld, policy: policy, maxHoldEnd: 12 * s}
		keeping  = leasePurpose{state: stateMinHolding, policy: policy, minHoldEnd: 60 * s}
		starting = leasePurpose{state: stateIdle, policy: policy}
	)
	const (
		rest       = 57 * s // the rest of MinHold
		firstRetry = 4*s + validity/64
	)
	for name, c := range map[string]struct {
		need            leasePurpose
		renewal         renewal
		slept           time.Duration // how long the machine was suspended since the renewal began
		lastEnd         time.Duration
		want            renewalVerdict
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
			now := clock.Moment{At: 4 * s, Suspended: c.slept}
			c.renewal.term = termAt(3*s, ttl)
			after, got := afterRenewal(renewalState{term: termAt(0, ttl), latestPossibleEnd: c.lastEnd}, c.need, c.renewal, now)
			if got != c.want {
				t.Errorf("got verdict %d, want %d", got, c.want)
			}
			if got := after.lockedUntil(now); got != c.wantLockedUntil {
				t.Errorf("locked until %v, want %v", got, c.wantLockedUntil)
			}
			if after.renewAt < c.from || after.renewAt > c.to {
				t.Errorf("the next renewal is at %v, want from %v to %v", after.renewAt, c.from, c.to)
			}
			if after.failures != c.failures {
				t.Errorf("got %d failures, want %d", after.failures, c.failures)
			}
		})
	}
}
