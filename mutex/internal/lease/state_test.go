package lease

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// The events of TestManagerStates.

func (r *rig) unlockAnyhow() { _ = r.unlock() }
func (r *rig) export()       { _, _, _ = r.hold.Export(r.Context(), time.Hour) }
func (r *rig) closePool()    { _ = r.pool.Close(r.Context()) }
func (r *rig) giveUp()       { r.manager.Discard(r.Context()) }
func (r *rig) retryRelease() { r.hold.RetryRelease(r.Context()) }

func wait(d time.Duration) func(*rig) { return func(*rig) { time.Sleep(d) } }

// Each row is a life of a lease: events, the state after each, and the verbs that reach the backend.
func TestManagerStates(t *testing.T) {
	type step struct {
		event func(*rig)
		want  state
	}
	var (
		begin, unlock, export   = (*rig).begin, (*rig).unlockAnyhow, (*rig).export
		closing, giveUp, retry  = (*rig).closePool, (*rig).giveUp, (*rig).retryRelease
		cutOff, restore, takeIt = (*rig).cutOff, (*rig).restore, (*rig).takeAway
		minHold, linger         = Policy{MinHold: time.Minute}, Policy{Linger: time.Millisecond}
		second                  = time.Second
	)
	for name, c := range map[string]struct {
		policy Policy
		steps  []step
		verbs  []string // each once, in the order of their first calls
	}{
		"unlocked":           {Policy{}, []step{{begin, held}, {wait(time.Minute), held}, {unlock, done}}, []string{"renew", "release"}},
		"never held":         {Policy{}, []step{{cutOff, idle}, {giveUp, discarded}, {restore, discarded}, {wait(second), done}}, []string{"release"}},
		"never released":     {Policy{}, []step{{cutOff, idle}, {giveUp, discarded}, {wait(11 * second), done}}, []string{"release"}},
		"expired":            {Policy{}, []step{{begin, held}, {cutOff, held}, {wait(10 * second), releasePending}, {unlock, discarded}, {restore, discarded}, {wait(second), done}}, []string{"renew", "release"}},
		"taken":              {Policy{}, []step{{begin, held}, {takeIt, held}, {wait(4 * second), done}, {unlock, done}}, []string{"renew"}},
		"held for too long":  {Policy{MaxHold: 10 * second}, []step{{begin, held}, {wait(10 * second), releasePending}, {closing, done}}, []string{"renew", "release"}},
		"unlocked again":     {Policy{}, []step{{begin, held}, {cutOff, held}, {unlock, unconfirmed}, {unlock, unconfirmed}, {restore, unconfirmed}, {unlock, done}}, []string{"release"}},
		"released later":     {Policy{}, []step{{begin, held}, {cutOff, held}, {unlock, unconfirmed}, {retry, discarded}, {restore, discarded}, {wait(second), done}}, []string{"release"}},
		"released by Close":  {Policy{}, []step{{begin, held}, {cutOff, held}, {unlock, unconfirmed}, {restore, unconfirmed}, {closing, done}}, []string{"release"}},
		"closed":             {Policy{}, []step{{begin, held}, {closing, done}, {unlock, done}}, []string{"release"}},
		"closed while idle":  {Policy{}, []step{{closing, done}}, []string{"release"}},
		"lingered":           {linger, []step{{begin, held}, {unlock, idle}, {wait(time.Millisecond), done}}, []string{"release"}},
		"taken over":         {linger, []step{{begin, held}, {unlock, idle}, {begin, held}, {wait(second), held}, {unlock, done}}, []string{"acquire", "release"}},
		"kept":               {minHold, []step{{begin, held}, {unlock, done}, {unlock, done}}, []string{"park"}},
		"kept by its term":   {Policy{MinHold: second}, []step{{begin, held}, {unlock, minHolding}, {wait(second), done}}, []string{"release"}},
		"kept past Close":    {minHold, []step{{begin, held}, {closing, done}}, []string{"park"}},
		"kept after a fault": {minHold, []step{{begin, held}, {cutOff, held}, {unlock, minHolding}, {wait(5 * second), minHolding}, {restore, minHolding}, {wait(2 * second), done}}, []string{"park", "renew"}},
		"not kept":           {minHold, []step{{begin, held}, {cutOff, held}, {unlock, minHolding}, {wait(10 * second), done}}, []string{"park", "renew"}},
		"taken before kept":  {minHold, []step{{begin, held}, {takeIt, held}, {unlock, done}}, []string{"park"}},
		"exported":           {Policy{}, []step{{begin, held}, {export, done}, {unlock, done}}, []string{"park"}},
		"not exported":       {Policy{}, []step{{begin, held}, {cutOff, held}, {export, held}, {restore, held}, {wait(time.Minute), held}, {unlock, done}}, []string{"park", "renew", "release"}},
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
