package mutex

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/backendtest"
)

// keeperRig is a keeper with a granted lease, without a Lock around it.
type keeperRig struct {
	*testing.T
	*keeper
	server *backendtest.Double
	h      *Hold
}

func newKeeperRig(t *testing.T, o Options) *keeperRig {
	o.Report = func(string, error) {}
	server := backendtest.New(memory.New(nil))
	s, err := NewSession(backendtest.Parking{Double: server}, &o)
	if err != nil {
		t.Fatal(err)
	}
	lease, err := server.Inner.Acquire(t.Context(), backend.Lease{Key: "k", Owner: newOwner(), TTL: s.opts.TTL, Start: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	return &keeperRig{T: t, keeper: s.newKeeper(term{lease, s.clock.Now()}, s.opts), server: server}
}

// The events of TestKeeperStates.

func (r *keeperRig) beginHold() {
	g, _, err := r.s.gates.enter(r.Context(), "k", r.s.opts, forHolder)
	if err != nil {
		r.Fatal(err)
	}
	if r.h != nil && !r.reserveTokens(r.Context()) {
		r.Fatal("no tokens were reserved")
	}
	if r.h, err = r.begin(&request{key: "k", opts: r.s.opts}, g, nil); err != nil {
		r.Fatal(err)
	}
}

func (r *keeperRig) unlockHold()   { _ = r.unlock(r.Context(), r.h, time.Now()) }
func (r *keeperRig) exportHold()   { _, _, _ = r.export(r.Context(), r.h, time.Hour) }
func (r *keeperRig) closeSession() { _ = r.s.Close(r.Context()) }
func (r *keeperRig) giveUp()       { r.releaseLater(r.Context(), idle) }
func (r *keeperRig) retryRelease() { r.releaseLater(r.Context(), unconfirmed) }
func (r *keeperRig) restore()      { r.server.OnRequest(nil) }
func (r *keeperRig) cutOff()       { r.answer(errors.New("link down")) }
func (r *keeperRig) takeAway()     { r.answer(ErrLost) }

func (r *keeperRig) answer(err error) {
	r.server.OnRequest(func(context.Context, backendtest.Call) error { return err })
}

func wait(d time.Duration) func(*keeperRig) { return func(*keeperRig) { time.Sleep(d) } }

// Each row is a life of a lease: events, the state after each, and the verbs that reach the backend.
func TestKeeperStates(t *testing.T) {
	type step struct {
		event func(*keeperRig)
		want  leaseState
	}
	var (
		begin, unlock, export   = (*keeperRig).beginHold, (*keeperRig).unlockHold, (*keeperRig).exportHold
		closing, giveUp, retry  = (*keeperRig).closeSession, (*keeperRig).giveUp, (*keeperRig).retryRelease
		cutOff, restore, takeIt = (*keeperRig).cutOff, (*keeperRig).restore, (*keeperRig).takeAway
		minHold, linger         = Options{MinHold: time.Minute}, Options{Linger: time.Millisecond}
		second                  = time.Second
	)
	for name, c := range map[string]struct {
		opts  Options
		steps []step
		verbs []string // each once, in the order of their first calls
	}{
		"unlocked":           {Options{}, []step{{begin, held}, {wait(time.Minute), held}, {unlock, done}}, []string{"renew", "release"}},
		"never held":         {Options{}, []step{{cutOff, idle}, {giveUp, discarded}, {restore, discarded}, {wait(second), done}}, []string{"release"}},
		"never released":     {Options{}, []step{{cutOff, idle}, {giveUp, discarded}, {wait(11 * second), done}}, []string{"release"}},
		"expired":            {Options{}, []step{{begin, held}, {cutOff, held}, {wait(10 * second), releasePending}, {unlock, discarded}, {restore, discarded}, {wait(second), done}}, []string{"renew", "release"}},
		"taken":              {Options{}, []step{{begin, held}, {takeIt, held}, {wait(4 * second), done}, {unlock, done}}, []string{"renew"}},
		"held for too long":  {Options{MaxHold: 10 * second}, []step{{begin, held}, {wait(10 * second), releasePending}, {closing, done}}, []string{"renew", "release"}},
		"unlocked again":     {Options{}, []step{{begin, held}, {cutOff, held}, {unlock, unconfirmed}, {unlock, unconfirmed}, {restore, unconfirmed}, {unlock, done}}, []string{"release"}},
		"released later":     {Options{}, []step{{begin, held}, {cutOff, held}, {unlock, unconfirmed}, {retry, discarded}, {restore, discarded}, {wait(second), done}}, []string{"release"}},
		"released by Close":  {Options{}, []step{{begin, held}, {cutOff, held}, {unlock, unconfirmed}, {restore, unconfirmed}, {closing, done}}, []string{"release"}},
		"closed":             {Options{}, []step{{begin, held}, {closing, done}, {unlock, done}}, []string{"release"}},
		"closed while idle":  {Options{}, []step{{closing, done}}, []string{"release"}},
		"lingered":           {linger, []step{{begin, held}, {unlock, idle}, {wait(time.Millisecond), done}}, []string{"release"}},
		"taken over":         {linger, []step{{begin, held}, {unlock, idle}, {begin, held}, {wait(second), held}, {unlock, done}}, []string{"acquire", "release"}},
		"kept":               {minHold, []step{{begin, held}, {unlock, done}, {unlock, done}}, []string{"park"}},
		"kept by its term":   {Options{MinHold: second}, []step{{begin, held}, {unlock, minHolding}, {wait(second), done}}, []string{"release"}},
		"kept past Close":    {minHold, []step{{begin, held}, {closing, done}}, []string{"park"}},
		"kept after a fault": {minHold, []step{{begin, held}, {cutOff, held}, {unlock, minHolding}, {wait(5 * second), minHolding}, {restore, minHolding}, {wait(2 * second), done}}, []string{"park", "renew"}},
		"not kept":           {minHold, []step{{begin, held}, {cutOff, held}, {unlock, minHolding}, {wait(10 * second), done}}, []string{"park", "renew"}},
		"taken before kept":  {minHold, []step{{begin, held}, {takeIt, held}, {unlock, done}}, []string{"park"}},
		"exported":           {Options{}, []step{{begin, held}, {export, done}, {unlock, done}}, []string{"park"}},
		"not exported":       {Options{}, []step{{begin, held}, {cutOff, held}, {export, held}, {restore, held}, {wait(time.Minute), held}, {unlock, done}}, []string{"park", "renew", "release"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newKeeperRig(t, c.opts)
				for i, s := range c.steps {
					s.event(r)
					synctest.Wait()
					r.mu.Lock()
					got := r.state
					r.mu.Unlock()
					if got != s.want {
						t.Fatalf("after step %d the state is %d; want %d", i+1, got, s.want)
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
				r.s.keepersMu.Lock()
				defer r.s.keepersMu.Unlock()
				ended, end := context.WithCancel(t.Context())
				end()
				if jobs := r.s.work.Wait(ended); len(r.s.keepers) > 0 || jobs > 0 {
					t.Errorf("the session still has %d leases and %d jobs", len(r.s.keepers), jobs)
				}
			})
		})
	}
}
