package mutex

import (
	"context"
	"math"
	"sync"
	"time"
)

// gather has collect get all locks of one Holds, with a context that ends when ctx does, or
// when one of them is lost while it waits for another. Then all are given back, and it
// starts anew.
func (s *Session) gather(ctx context.Context, collect func(context.Context, *Holds) error) (*Holds, error) {
	for {
		hs := newHolds()
		whole, cancel := context.WithCancelCause(ctx)
		stop := context.AfterFunc(hs.lost, func() { cancel(context.Cause(hs.lost)) })
		err := collect(whole, hs)
		stop()
		cancel(nil)
		if err == nil && hs.begin() {
			return hs, nil
		}
		hs.giveBack(ctx)
		if hs.lost.Err() == nil {
			return nil, err
		}
	}
}

// add takes in a lock that was got.
func (hs *Holds) add(h *Hold) {
	hs.parts = append(hs.parts, h)
	hs.keep(h)
}

// keep holds a lock for as long as others are waited for: MaxHold is for what the caller does
// then. Its loss is that of all.
func (hs *Holds) keep(h *Hold) {
	h.restart(unbounded)
	h.attach(hs.lost, hs.noticeLoss)
}

// begin says whether all locks are still held, of which the caller is told now.
func (hs *Holds) begin() bool {
	for _, h := range hs.parts {
		if !h.restart(h.s.opts.MaxHold) {
			return false
		}
	}
	context.AfterFunc(hs.lost, hs.loseAll)
	return hs.lost.Err() == nil
}

// attach has end called with the reason when the hold ends. ctx, which end ends, is its name.
func (h *Hold) attach(ctx context.Context, end context.CancelCauseFunc) {
	h.mu.Lock()
	defer h.unlockAndReport()
	h.checkExpiry(h.s.clock.now())
	if h.state != held {
		end(h.cause())
		return
	}
	if h.ctxs == nil {
		h.ctxs = make(map[context.Context]context.CancelCauseFunc)
	}
	h.ctxs[ctx] = end
}

func (h *Hold) detach(ctx context.Context) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.ctxs, ctx)
}

// unbounded is a MaxHold that never ends a hold.
const unbounded = math.MaxInt64 / 2

// restart has MaxHold and MinHold count from now, if the hold lasts.
func (h *Hold) restart(maxHold time.Duration) bool {
	h.mu.Lock()
	defer h.unlockAndReport()
	now := h.s.clock.now()
	valid := h.checkExpiry(now)
	if h.state != held {
		return false
	}
	last := h.term.start.at+validityOf(h.term.lease.TTL) >= h.maxHoldEnd // so no renewal was planned
	h.since, h.maxHoldEnd = now.at, now.at+maxHold
	if last {
		h.planRenewal()
		h.schedule(h.nextTick(valid) - now.at)
	}
	return true
}

// giveBack releases locks that are not needed after all, without regard to MinHold and
// Linger, since nobody has worked under them. What is not confirmed when ctx ends goes on in the
// background.
func (hs *Holds) giveBack(ctx context.Context) {
	var all sync.WaitGroup
	for _, h := range hs.parts {
		all.Go(func() { h.giveBack(ctx) })
	}
	all.Wait()
}

func (h *Hold) giveBack(ctx context.Context) {
	h.mu.Lock()
	defer h.unlockAndReport()
	now := h.s.clock.now()
	valid := h.checkExpiry(now)
	if h.state == held {
		h.endByUnlock(now, 0)
	}
	if h.state == unlocked && h.settled() {
		return
	}
	defer h.s.openGate(h)
	if h.state == unlocked && ctx.Err() == nil {
		bound, cancel := context.WithTimeout(ctx, valid-now.at)
		defer cancel()
		_ = h.release(ctx, bound)
	}
	if h.leaseState == owed || h.leaseState == unsure {
		h.releaseInBackground(ctx)
	}
}
