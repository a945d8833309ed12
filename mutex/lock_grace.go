package mutex

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// grace is a grace period: it keeps a value that a caller has left behind, for a short time in
// which the caller is expected back (see lock_pending.go). Either take returns the value, or the
// grace expires, and never both.
//
// A writer that loops with short deadlines among readers gets 96 % of its share of turns, and 6 %
// without a grace.
type grace[T any] struct {
	kept  T
	end   time.Time
	timer *time.Timer // the goroutine that stops the timer owns kept
}

// newGrace keeps a value for d. Unless take gets the value first, expire is then called, and has to
// release it.
func newGrace[T any](kept T, d time.Duration, expire func()) *grace[T] {
	return &grace[T]{kept: kept, end: time.Now().Add(d), timer: time.AfterFunc(d, expire)}
}

// take ends the grace, and returns its value. It reports false if the grace is over, or gr is nil.
func (gr *grace[T]) take() (kept T, ok bool) {
	if gr == nil || !gr.timer.Stop() {
		return kept, false
	}
	return gr.kept, true
}

// endWithin makes the grace end within d, unless it is over. It must not run at the same time as
// another method.
func (gr *grace[T]) endWithin(d time.Duration) {
	if d < time.Until(gr.end) && gr.timer.Stop() {
		gr.end = time.Now().Add(d)
		gr.timer.Reset(d)
	}
}

// The rest of this file is the grace of a local lock. It keeps the localGrant of the call that has
// given up, with the pending acquisition in it. localLockTable.mu guards it.

// beginGrace unlocks the local lock of g after d, unless a caller takes the lock over first. It
// reports false, and does nothing, if there is no reason to wait. Only the values of ctx are used.
func (t *localLockTable) beginGrace(ctx context.Context, g localGrant, d time.Duration) bool {
	if d == 0 || g.pending == nil || g.pending.isEmpty() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.lock.nextCaller(g.pending.opts) != nil || !t.work.Begin() {
		return false
	}
	gr := newGrace(g, d, func() {
		defer t.work.End()
		t.mu.Lock()
		g.lock.grace = nil
		t.mu.Unlock()
		t.unlock(ctx, g)
	})
	g.lock.grace = gr
	if attempt := g.pending.attempt; attempt != nil {
		attempt.OnTurn(func() { // cut the grace short, since the key may now be locked for nobody
			t.mu.Lock()
			defer t.mu.Unlock()
			gr.endWithin(minGrace)
		})
	}
	return true
}

// interruptGrace ends the grace of key, if there is one. The caller then has the local lock, and
// has to unlock it.
func (t *localLockTable) interruptGrace(key string) (localGrant, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.byKey[key]
	if l == nil {
		return localGrant{}, false
	}
	return t.takeGrace(l)
}

// resumePending gives a caller l and its pending acquisition, if the caller can continue the
// acquisition. localLockTable.mu is locked.
func (t *localLockTable) resumePending(l *localLock, opts *settings) (localGrant, bool) {
	if l.grace == nil || !canShareQueueEntry(opts, l.grace.kept.pending.opts) {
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

// takeGrace ends the grace of l, and returns its grant, with the reference to l. localLockTable.mu
// is locked.
func (t *localLockTable) takeGrace(l *localLock) (localGrant, bool) {
	g, ok := l.grace.take()
	if !ok {
		return localGrant{}, false
	}
	l.grace = nil
	t.work.End() // t.work already counts the caller
	return g, true
}

// endGraceIfTry withdraws the pending acquisition that a grace keeps, if the caller only tries. It
// waits for the withdrawal, since the store may have granted the key to that acquisition, and would
// then refuse the try.
func (c *lockCall) endGraceIfTry(localKey string) {
	if !c.isTry() || c.queuesLater() {
		return
	}
	g, ok := c.s.locals.interruptGrace(localKey)
	if !ok {
		return
	}
	left := g.pending
	g.pending = nil
	defer c.s.locals.unlock(c.ctx, g)
	defer left.abandon(c.ctx)
	if left.attempt != nil {
		ctx, cancel := context.WithTimeout(c.ctx, fail.SlowCall)
		defer cancel()
		left.attempt.Withdraw(ctx)
	}
}
