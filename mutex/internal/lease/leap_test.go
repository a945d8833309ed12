package lease

import (
	"testing"
	"testing/synctest"
	"time"
)

// stepWallClock makes the pool believe that the wall clock was set ahead by d.
func (r *rig) stepWallClock(d time.Duration) { r.pool.clockJumps.lastWallAhead.Add(int64(-d)) }

// The test simulates a paused virtual machine, which has lost one of its two locks during the
// pause. When the wall clock jumps, both leases must be renewed at once, which reveals the loss.
func TestWallClockJumpTriggersImmediateRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{})
		r.mustBegin()
		gone := r.hold
		r.wantErr(r.server.Inner.Release(t.Context(), r.manager.term.Lease), nil)
		r.manager = r.mustGrant("kept")
		r.mustBegin()

		for _, harmless := range []time.Duration{-time.Hour, 50 * ms} {
			r.stepWallClock(harmless)
			time.Sleep(300 * ms)
		}
		r.wantVerbs()

		r.stepWallClock(time.Minute)
		time.Sleep(300 * ms)
		r.wantErr(gone.Status().Loss, lostError{reasonTaken})
		r.wantErr(r.hold.Status().Loss, nil)
		time.Sleep(time.Second)
		r.wantVerbs("renew", "renew")

		r.wantErr(r.unlock(), nil)
		time.Sleep(300 * ms)
		if r.pool.clockJumps.timerSet.Load() {
			t.Error("a timer goes on though nothing is held")
		}
	})
}

// The lease's timer stands still while the machine is suspended, and the holder only waits on Lost.
// That channel must still close soon after the machine wakes.
func TestLossIsSignalledSoonAfterTheMachineWakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{RenewEvery: -1})
		r.mustBegin()
		lost := r.hold.Lost()
		woke := time.Now()
		slept := r.pool.cfg.Clock.Now().Suspended + time.Hour
		r.pool.cfg.Clock.Simulate(func() time.Duration { return slept })
		r.stepWallClock(time.Hour)
		<-lost
		if got := time.Since(woke); got != 250*ms {
			t.Errorf("told after %v, want 250ms", got)
		}
	})
}
