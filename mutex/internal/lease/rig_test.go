package lease

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/inflight"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

const (
	ms = time.Millisecond

	ttl      = 10 * time.Second
	validity = ttl - 102*ms
)

var errLinkDown = errors.New("link down")

// lostError is the rig's error of a loss.
type lostError struct{ why Reason }

func (e lostError) Error() string { return "lost: " + string(e.why) }
func (e lostError) Unwrap() error { return backend.ErrLost }

// rig is a pool with one granted lease, of the key "k". It has to be made in a bubble.
type rig struct {
	*testing.T
	server  *backendtest.Double
	pool    *Pool
	policy  *Policy
	keeper  *Keeper
	section *Section // the latest
	gate    gate
}

func newRig(t *testing.T, policy Policy) *rig {
	policy.TTL = ttl
	policy.MaxHold = cmp.Or(policy.MaxHold, time.Hour)
	policy.HandOver = cmp.Or(policy.HandOver, 20*ms)
	r := &rig{T: t, server: backendtest.New(memory.New(nil)), policy: &policy}
	b := backendtest.Parking{Double: r.server}
	r.pool = NewPool(Config{
		Backend:  b,
		Stack:    backend.Resolve(b),
		Clock:    clock.New(),
		Work:     new(inflight.Counter),
		UsualTTL: ttl,
		MaxTTL:   backend.MaxTTLOf(b),
		Resend:   true,
		Errors: Errors{
			Closed:    errors.New("closed"),
			NotLocked: errors.New("not locked"),
			Recovered: errors.New("recovered"),
			Lost:      func(_ string, why Reason, _ error) error { return lostError{why} },
		},
		Report:    func(string, error) {},
		Renewed:   func() {},
		Released:  func(string) {},
		EndLinger: func(string, *Keeper) bool { return true },
	})
	r.keeper = r.grant("k")
	return r
}

// grant acquires a key behind the back of the double, and gives the lease to the pool.
func (r *rig) grant(key string) *Keeper {
	r.Helper()
	got, err := r.server.Inner.Acquire(r.Context(), backend.Lease{Key: key, Owner: "owner of " + key, TTL: ttl, Start: time.Now()})
	r.wantErr(err, nil)
	return r.pool.Keep(Term{Lease: got, Start: r.pool.cfg.Clock.Now()}, r.policy)
}

// begin begins the next section.
func (r *rig) begin() {
	r.Helper()
	r.section = new(Section)
	claim := Claim{Seat: &r.gate, Policy: r.policy}
	err := r.keeper.Begin(r.Context(), r.section, claim)
	if errors.Is(err, ErrNoToken) && r.keeper.ReserveTokens(r.Context()) {
		err = r.keeper.Begin(r.Context(), r.section, claim)
	}
	r.wantErr(err, nil)
}

func (r *rig) unlock() error { return r.section.Unlock(r.Context(), time.Now()) }

func (r *rig) restore()  { r.server.OnRequest(nil) }
func (r *rig) cutOff()   { r.answer(errLinkDown) }
func (r *rig) takeAway() { r.answer(backend.ErrLost) }

func (r *rig) answer(err error) {
	r.server.OnRequest(func(context.Context, backendtest.Call) error { return err })
}

// state returns the keeper's state when the background has come to rest.
func (r *rig) state() state {
	synctest.Wait()
	r.keeper.mu.Lock()
	defer r.keeper.mu.Unlock()
	return r.keeper.state
}

func (r *rig) wantErr(got, want error) {
	r.Helper()
	if !errors.Is(got, want) {
		r.Fatalf("got the error %v, want %v", got, want)
	}
}

func (r *rig) wantVerbs(want ...string) {
	r.Helper()
	synctest.Wait()
	if got := r.server.Verbs(); !slices.Equal(got, want) {
		r.Fatalf("the backend got %v, want %v", got, want)
	}
}

// gate is a Seat that notes what it is told.
type gate struct {
	awaited bool // a goroutine waits for the lease
	told    []string
}

func (g *gate) note(what string) { g.told = append(g.told, what) }

func (g *gate) Shut() bool { return true }
func (g *gate) Overdue()   { g.note("overdue") }
func (g *gate) Forget()    { g.note("forget") }

func (g *gate) Open(repeatable bool) {
	g.note("open")
	if repeatable {
		g.note("repeatable")
	}
}

func (g *gate) Offer(o Offer) Answer {
	switch {
	case g.awaited && !o.TurnIsOver:
		return Awaited
	case o.MayLinger:
		return Lingers
	}
	return Declined
}
