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

// rig is a pool with one granted lease, for the key "k". It has to be made in a bubble.
type rig struct {
	*testing.T
	server    *backendtest.Double
	pool      *Pool
	policy    *Policy
	manager   *Manager
	hold      *Hold // the latest hold
	callbacks callbackRecorder
}

func newRig(t *testing.T, policy Policy) *rig {
	policy.TTL = ttl
	policy.MaxHold = cmp.Or(policy.MaxHold, time.Hour)
	policy.HandOver = cmp.Or(policy.HandOver, 20*ms)
	r := &rig{T: t, server: backendtest.New(memory.New(nil)), policy: &policy}
	b := backendtest.Parking{Double: r.server}
	r.pool = NewPool(Config{
		Backend:   b,
		Stack:     backend.Resolve(b),
		Clock:     clock.New(),
		Work:      new(inflight.Counter),
		UsualTTL:  ttl,
		MaxTTL:    backend.MaxTTLOf(b),
		Resend:    true,
		LostError: func(_ string, why Reason, _ error) error { return lostError{why} },
		Report:    func(string, error) {},
		Renewed:   func() {},
		Released:  func(string) {},
		EndLinger: func(string, *Manager) bool { return true },
	})
	r.manager = r.mustGrant("k")
	return r
}

// mustGrant acquires a key directly from the store, unseen by the double, and gives the lease to
// the pool.
func (r *rig) mustGrant(key string) *Manager {
	r.Helper()
	got, err := r.server.Inner.Acquire(r.Context(), backend.Lease{Key: key, Owner: "owner of " + key, TTL: ttl, Start: time.Now()})
	r.wantErr(err, nil)
	return r.pool.Keep(Term{Lease: got, Start: r.pool.cfg.Clock.Now()}, r.policy)
}

// mustBegin begins the next hold.
func (r *rig) mustBegin() {
	r.Helper()
	r.hold = new(Hold)
	claim := Claim{Callbacks: &r.callbacks, Policy: r.policy}
	err := r.manager.Begin(r.Context(), r.hold, claim)
	if errors.Is(err, ErrNoToken) && r.manager.ReserveTokens(r.Context()) == nil {
		err = r.manager.Begin(r.Context(), r.hold, claim)
	}
	r.wantErr(err, nil)
}

func (r *rig) unlock() error { return r.hold.Unlock(r.Context(), time.Now()) }

func (r *rig) restoreLink()          { r.server.OnRequest(nil) }
func (r *rig) cutLink()              { r.failAllCalls(errLinkDown) }
func (r *rig) failCallsWithErrLost() { r.failAllCalls(backend.ErrLost) }

func (r *rig) failAllCalls(err error) {
	r.server.OnRequest(func(context.Context, backendtest.Call) error { return err })
}

// state waits until all background work is blocked, and returns the manager's state.
func (r *rig) state() state {
	synctest.Wait()
	r.manager.mu.Lock()
	defer r.manager.mu.Unlock()
	return r.manager.state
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

// callbackRecorder implements HoldCallbacks, and notes what it is told.
type callbackRecorder struct {
	awaited bool // a goroutine waits for the lease
	calls   []string
}

func (c *callbackRecorder) note(what string) { c.calls = append(c.calls, what) }

func (c *callbackRecorder) Attach() bool { return true }
func (c *callbackRecorder) Overdue()     { c.note("overdue") }
func (c *callbackRecorder) Forget()      { c.note("forget") }

func (c *callbackRecorder) Unlock(repeatable bool) {
	c.note("unlock")
	if repeatable {
		c.note("repeatable")
	}
}

func (c *callbackRecorder) Offer(o Offer) Answer {
	switch {
	case c.awaited && !o.TurnIsOver:
		return Awaited
	case o.MayLinger:
		return Lingers
	}
	return Declined
}
