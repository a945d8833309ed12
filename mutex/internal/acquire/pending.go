package acquire

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
)

// Pending is an acquisition whose caller has given up: a queue entry, or a request in flight. It has to go to
// another Run, or be abandoned.
type Pending struct{ attemptState }

// Abandon has p released in the background. Only the values of ctx are used.
func (p *Pending) Abandon(ctx context.Context) {
	p.abandon()
	p.discardUnused(ctx)
}

// Withdraw makes one attempt to release p, and waits for it. Abandon has to follow.
func (p *Pending) Withdraw(ctx context.Context) {
	p.abandon()
	if p.unused != nil && p.unused.Release(ctx) == nil {
		p.unused = nil
	}
}

// OnTurn has tell called on another goroutine when the backend has answered with anything but a refusal.
// An acquisition that has met no other owner has no turn. tell replaces an earlier function, and may be called twice.
func (p *Pending) OnTurn(tell func()) {
	req := p.inFlight
	if req == nil || !p.contended {
		return
	}
	answered := func() {
		if !errors.Is(req.err, backend.ErrHeld) {
			tell()
		}
	}
	req.onDone.Store(&answered)
	select {
	case <-req.done:
		go answered()
	default:
	}
}

// Left returns the pending acquisition that Run has left for the next caller, or nil.
func (c *Call[H]) Left() *Pending { return c.left }

// passOnOrAbandon follows a call that has failed. It leaves the attempt to the next caller, or gives it up.
func (c *Call[H]) passOnOrAbandon(hooks *Hooks[H]) {
	if c.attempt.isPending() && c.wasCutShort() && hooks.HasNextCaller() {
		c.left = &Pending{c.attempt}
		c.attempt.unused = nil // c.left has it now
		return
	}
	c.attempt.abandon()
}

// wasCutShort reports whether the caller's context has ended a wait for the holder, and not one for the server.
func (c *Call[H]) wasCutShort() bool {
	return c.patience.waits == ForHolder && c.patience.ctx.Err() != nil && c.patience.unavailable == nil
}
