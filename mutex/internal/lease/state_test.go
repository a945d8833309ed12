package lease

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// The events of TestManagerFollowsItsStateMachine.

func (r *rig) unlockIgnoringError() { _ = r.unlock() }
func (r *rig) export()              { _, _, _ = r.hold.Export(r.Context(), time.Hour) }
func (r *rig) closePool()           { _ = r.pool.Close(r.Context()) }
func (r *rig) giveUp()              { r.manager.Discard(r.Context()) }
func (r *rig) retryRelease()        { r.hold.RetryRelease(r.Context()) }

func sleepEvent(d time.Duration) func(*rig) { return func(*rig) { time.Sleep(d) } }

// Each test case is the life cycle of one lease: a series of events, the expected state after each,
// and the calls that must reach the backend.
func TestManagerFollowsItsStateMachine(t *testing.T) {
	type step struct {
		event func(*rig)
		want  state
	}
	var (
		begin, unlock, export   = (*rig).mustBegin, (*rig).unlockIgnoringError, (*rig).export
		closing, giveUp, retry  = (*rig).closePool, (*rig).giveUp, (*rig).retryRelease
		cutOff, restore, takeIt = (*rig).cutLink, (*rig).restoreLink, (*rig).failCallsWithErrLost
		minHold, linger         = Policy{MinHold: time.Minute}, Policy{Linger: time.Millisecond}
		second                  = time.Second
	)
	for name, c := range map[string]struct {
		policy Policy
		steps  []step
		verbs  []string // without duplicates, in the order of their first calls
	}{
		"unlocked":           {Policy{}, []step{{begin, stateHeld}, {sleepEvent(time.Minute), stateHeld}, {unlock, stateDone}}, []string{"renew", "release"}},
		"never held":         {Policy{}, []step{{cutOff, stateIdle}, {giveUp, stateDiscarded}, {restore, stateDiscarded}, {sleepEvent(second), stateDone}}, []string{"release"}},
		"never released":     {Policy{}, []step{{cutOff, stateIdle}, {giveUp, stateDiscarded}, {sleepEvent(11 * second), stateDone}}, []string{"release"}},
		"expired":            {Policy{}, []step{{begin, stateHeld}, {cutOff, stateHeld}, {sleepEvent(10 * second), stateReleasePending}, {unlock, stateDiscarded}, {restore, stateDiscarded}, {sleepEvent(second), stateDone}}, []string{"renew", "release"}},
		"taken":              {Policy{}, []step{{begin, stateHeld}, {takeIt, stateHeld}, {sleepEvent(4 * second), stateDone}, {unlock, stateDone}}, []string{"renew"}},
		"held for too long":  {Policy{MaxHold: 10 * second}, []step{{begin, stateHeld}, {sleepEvent(10 * second), stateReleasePending}, {closing, stateDone}}, []string{"renew", "release"}},
		"unlocked again":     {Policy{}, []step{{begin, stateHeld}, {cutOff, stateHeld}, {unlock, stateUnconfirmed}, {unlock, stateUnconfirmed}, {restore, stateUnconfirmed}, {unlock, stateDone}}, []string{"release"}},
		"released later":     {Policy{}, []step{{begin, stateHeld}, {cutOff, stateHeld}, {unlock, stateUnconfirmed}, {retry, stateDiscarded}, {restore, stateDiscarded}, {sleepEvent(second), stateDone}}, []string{"release"}},
		"released by Close":  {Policy{}, []step{{begin, stateHeld}, {cutOff, stateHeld}, {unlock, stateUnconfirmed}, {restore, stateUnconfirmed}, {closing, stateDone}}, []string{"release"}},
		"closed":             {Policy{}, []step{{begin, stateHeld}, {closing, stateDone}, {unlock, stateDone}}, []string{"release"}},
		"closed while idle":  {Policy{}, []step{{closing, stateDone}}, []string{"release"}},
		"lingered":           {linger, []step{{begin, stateHeld}, {unlock, stateIdle}, {sleepEvent(time.Millisecond), stateDone}}, []string{"release"}},
		"taken over":         {linger, []step{{begin, stateHeld}, {unlock, stateIdle}, {begin, stateHeld}, {sleepEvent(second), stateHeld}, {unlock, stateDone}}, []string{"acquire", "release"}},
		"kept":               {minHold, []step{{begin, stateHeld}, {unlock, stateDone}, {unlock, stateDone}}, []string{"park"}},
		"kept by its term":   {Policy{MinHold: second}, []step{{begin, stateHeld}, {unlock, stateMinHolding}, {sleepEvent(second), stateDone}}, []string{"release"}},
		"kept past Close":    {minHold, []step{{begin, stateHeld}, {closing, stateDone}}, []string{"park"}},
		"kept after a fault": {minHold, []step{{begin, stateHeld}, {cutOff, stateHeld}, {unlock, stateMinHolding}, {sleepEvent(5 * second), stateMinHolding}, {restore, stateMinHolding}, {sleepEvent(2 * second), stateDone}}, []string{"park", "renew"}},
		"not kept":           {minHold, []step{{begin, stateHeld}, {cutOff, stateHeld}, {unlock, stateMinHolding}, {sleepEvent(10 * second), stateDone}}, []string{"park", "renew"}},
		"taken before kept":  {minHold, []step{{begin, stateHeld}, {takeIt, stateHeld}, {unlock, stateDone}}, []string{"park"}},
		"exported":           {Policy{}, []step{{begin, stateHeld}, {export, stateDone}, {unlock, stateDone}}, []string{"park"}},
		"not exported":       {Policy{}, []step{{begin, stateHeld}, {cutOff, stateHeld}, {export, stateHeld}, {restore, stateHeld}, {sleepEvent(time.Minute), stateHeld}, {unlock, stateDone}}, []string{"park", "renew", "release"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, c.policy)
				for i, s := range c.steps {
					s.event(r)
					if got := r.state(); got != s.want {
						t.Fatalf("after step %d the state is %v; want %v", i+1, got, s.want)
					}
				}
				time.Sleep(time.Hour)
				var got []string
				for _, verb := range r.server.Verbs() {
					if !slices.Contains(got, verb) {
						got = append(got, verb)
					}
				}
				if !slices.Equal(got, c.verbs) {
					t.Errorf("the backend got %v; want %v", got, c.verbs)
				}
				managers, _ := r.pool.list()
				ended, end := context.WithCancel(t.Context())
				end()
				if jobs := r.pool.cfg.Work.Wait(ended); len(managers) > 0 || jobs > 0 {
					t.Errorf("the pool still has %d leases and %d jobs", len(managers), jobs)
				}
			})
		})
	}
}
