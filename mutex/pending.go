package mutex

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/mutex/internal/acquire"
)

// pending is an acquisition whose caller has given up. It goes to the session's next caller with the same
// mode and TTL, together with the turn at the gate: any other goroutine would queue behind it in the store.
//
// If no such caller waits, it is abandoned at once, or after a grace if its caller loops (misses.go).
type pending struct {
	opts      *settings
	place     *acquire.Place // may be nil
	turnstile turnstile
}

// isEmpty reports whether the next caller would have to start anew anyway.
func (p *pending) isEmpty() bool { return p.place == nil && p.turnstile.due == 0 }

// abandon removes p from the store in the background. Only the values of ctx are used.
func (p *pending) abandon(ctx context.Context) {
	p.turnstile.open()
	if p.place != nil {
		p.place.Abandon(ctx)
	}
}

// sharesPlace reports whether the store can't tell the requests of a and b apart.
func sharesPlace(a, b *settings) bool { return a.TTL == b.TTL && a.Reader == b.Reader }

// nextCaller returns the first waiter that can continue a call with opts, or nil. gateTable.mu is locked.
func (g *gate) nextCaller(opts *settings) *gateWaiter {
	for w := range g.inOrder {
		if w.waits == acquire.ForHolder && sharesPlace(w.opts, opts) {
			return w
		}
	}
	return nil
}

func (t *gateTable) hasNextCaller(g *gate, opts *settings) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return g.nextCaller(opts) != nil
}

// passOn admits the next caller with what is pending in p, and reports whether there was one.
func (t *gateTable) passOn(p passage) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := p.gate.nextCaller(p.pending.opts)
	if w == nil {
		return false
	}
	p.gate.waiters.MoveToFront(w.element)
	p.gate.admitNext(nil)
	w.passage.pending = p.pending
	t.unref(p.gate)
	return true
}

// grace keeps a gate shut for a caller that is expected back. gateTable.mu guards it.
type grace struct {
	passage passage // of the call that has given up
	end     time.Time
	timer   *time.Timer // leaves the gate; whoever stops it answers for the passage
}

// endWithin shortens the grace, unless it is over.
func (g *grace) endWithin(d time.Duration) {
	if d < time.Until(g.end) && g.timer.Stop() {
		g.end = time.Now().Add(d)
		g.timer.Reset(d)
	}
}

// beginGrace has p leave its gate after d, unless a caller takes it over before. It reports false, and does
// nothing, if there is no reason to wait. Only the values of ctx are used.
func (t *gateTable) beginGrace(ctx context.Context, p passage, d time.Duration) bool {
	if d == 0 || p.pending == nil || p.pending.isEmpty() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if p.gate.nextCaller(p.pending.opts) != nil || !t.work.Begin() {
		return false
	}
	g := &grace{passage: p, end: time.Now().Add(d)}
	p.gate.grace = g
	g.timer = time.AfterFunc(d, func() {
		defer t.work.End()
		t.mu.Lock()
		p.gate.grace = nil
		t.mu.Unlock()
		t.leave(ctx, p)
	})
	if place := p.pending.place; place != nil {
		place.OnTurn(func() { // the lock may be idle from now on
			t.mu.Lock()
			defer t.mu.Unlock()
			g.endWithin(minGrace)
		})
	}
	return true
}

// interruptGrace ends the grace of key, if there is one. The caller has to leave with its passage.
func (t *gateTable) interruptGrace(key string) (passage, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := t.byKey[key]
	if g == nil {
		return passage{}, false
	}
	return t.takeGrace(g)
}

// resume lets a caller pass with what is pending at g, if it can continue that. gateTable.mu is locked.
func (t *gateTable) resume(g *gate, opts *settings) (passage, bool) {
	if g.grace == nil || !sharesPlace(opts, g.grace.passage.pending.opts) {
		return passage{}, false
	}
	left, ok := t.takeGrace(g)
	if !ok {
		return passage{}, false
	}
	p := t.pass(g, opts)
	p.pending = left.pending
	return p, true
}

// takeGrace returns the passage for which g is kept shut, with its reference. gateTable.mu is locked.
func (t *gateTable) takeGrace(g *gate) (passage, bool) {
	if g.grace == nil || !g.grace.timer.Stop() {
		return passage{}, false
	}
	p := g.grace.passage
	g.grace = nil
	t.work.End() // the caller counts as work itself
	return p, true
}
