package mutex

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/mutex/internal/acquire"
)

// pending is an acquisition whose caller has given up. It goes to the session's next caller with the same
// mode and TTL, together with the local lock: any other goroutine would queue behind it in the store.
//
// If no such caller waits, it is abandoned at once, or after a grace if its caller loops (misses.go).
type pending struct {
	opts      *settings
	attempt   *acquire.Pending // may be nil
	turnstile turnstile
}

// isEmpty reports whether the next caller would have to start anew anyway.
func (p *pending) isEmpty() bool { return p.attempt == nil && p.turnstile.due == 0 }

// abandon removes p from the store in the background. Only the values of ctx are used.
func (p *pending) abandon(ctx context.Context) {
	p.turnstile.unlock()
	if p.attempt != nil {
		p.attempt.Abandon(ctx)
	}
}

// sharesQueueEntry reports whether the store can't tell the requests of a and b apart.
func sharesQueueEntry(a, b *settings) bool { return a.TTL == b.TTL && a.Reader == b.Reader }

// nextCaller returns the first waiter that can continue a call with opts, or nil. localLockTable.mu is locked.
func (l *localLock) nextCaller(opts *settings) *localWaiter {
	for w := range l.inOrder {
		if w.waits == acquire.ForHolder && sharesQueueEntry(w.opts, opts) {
			return w
		}
	}
	return nil
}

func (t *localLockTable) hasNextCaller(l *localLock, opts *settings) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return l.nextCaller(opts) != nil
}

// passOn gives the local lock and g.pending to the next caller, and reports whether there was one.
func (t *localLockTable) passOn(g localGrant) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := g.lock.nextCaller(g.pending.opts)
	if w == nil {
		return false
	}
	g.lock.waiters.MoveToFront(w.element)
	g.lock.passToFirst(nil)
	w.grant.pending = g.pending
	t.unref(g.lock)
	return true
}

// grace reserves a local lock for a caller that is expected back. localLockTable.mu guards it.
type grace struct {
	grant localGrant // of the call that has given up
	end   time.Time
	timer *time.Timer // unlocks the local lock; whoever stops it has to do that instead
}

// endWithin shortens the grace, unless it is over.
func (gr *grace) endWithin(d time.Duration) {
	if d < time.Until(gr.end) && gr.timer.Stop() {
		gr.end = time.Now().Add(d)
		gr.timer.Reset(d)
	}
}

// beginGrace unlocks the local lock of g after d, unless a caller takes it over before. It reports false, and does
// nothing, if there is no reason to wait. Only the values of ctx are used.
func (t *localLockTable) beginGrace(ctx context.Context, g localGrant, d time.Duration) bool {
	if d == 0 || g.pending == nil || g.pending.isEmpty() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.lock.nextCaller(g.pending.opts) != nil || !t.work.Begin() {
		return false
	}
	gr := &grace{grant: g, end: time.Now().Add(d)}
	g.lock.grace = gr
	gr.timer = time.AfterFunc(d, func() {
		defer t.work.End()
		t.mu.Lock()
		g.lock.grace = nil
		t.mu.Unlock()
		t.unlock(ctx, g)
	})
	if attempt := g.pending.attempt; attempt != nil {
		attempt.OnTurn(func() { // the lock may be idle from now on
			t.mu.Lock()
			defer t.mu.Unlock()
			gr.endWithin(minGrace)
		})
	}
	return true
}

// interruptGrace ends the grace of key, if there is one. The caller then has the local lock, and has to unlock it.
func (t *localLockTable) interruptGrace(key string) (localGrant, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.byKey[key]
	if l == nil {
		return localGrant{}, false
	}
	return t.takeGrace(l)
}

// resume gives a caller l and its pending acquisition, if it can continue that. localLockTable.mu is locked.
func (t *localLockTable) resume(l *localLock, opts *settings) (localGrant, bool) {
	if l.grace == nil || !sharesQueueEntry(opts, l.grace.grant.pending.opts) {
		return localGrant{}, false
	}
	left, ok := t.takeGrace(l)
	if !ok {
		return localGrant{}, false
	}
	g := t.take(l, opts)
	g.pending = left.pending
	return g, true
}

// takeGrace ends the grace of l, and returns its grant, with the reference to l. localLockTable.mu is locked.
func (t *localLockTable) takeGrace(l *localLock) (localGrant, bool) {
	if l.grace == nil || !l.grace.timer.Stop() {
		return localGrant{}, false
	}
	g := l.grace.grant
	l.grace = nil
	t.work.End() // the caller counts as work itself
	return g, true
}
