package suite

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// queueChecks test the queue of waiters. Their ids begin with "line/", since ids never change.
var queueChecks = []check{
	{"line/many", lawWaking, "Of many waiters each gets its turn: no wake-up is lost, no two hold at once, and tokens rise.", needWaiter, queueMany},
	{"line/hand-over", lawWaking, "A key goes back and forth between two waiters without either being forgotten.", needWaiter, queueHandOver},
	{"line/cancelled-head", lawWaking, "A waiter that gave up does not keep the key from those behind it.", needWaiter, queueCancelledHead},
	{"line/dead-head", lawWaking, "A waiter that dies keeps the key from those behind it for no longer than its term.", needWaiter | needExpiry, queueDeadHead},
}

func queueMany(t *trial) { runWaiters(t, 8, 3) }

func queueHandOver(t *trial) { runWaiters(t, 2, 20) }

// runWaiters lets several waiters take turns, and checks their holds.
func runWaiters(t *trial, waiters, turns int) {
	t.runCallers(waiters, func(_ int, b backend.Backend) { t.waiters.takeTurns(b, t.newLease, turns, time.Millisecond) })
}

func queueCancelledHead(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	ctx, cancel := context.WithCancel(t.ctx)
	waited := spawn(func() { _, _ = t.waiters.lock(ctx, t.peer, longTTL, 0) })
	time.Sleep(50 * time.Millisecond)
	second := t.waiters.enqueue(t.b, longTTL, 0)
	cancel()
	<-waited // the first waiter has now released its queue entry
	t.mustRelease(t.b, held)
	t.wantReleaseFrees(t.b, t.waiters.wantServed(second, wakeUpTimeout))
}

func queueDeadHead(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	ctx, cancel := context.WithCancel(t.ctx)
	dead := t.newLease(time.Second)
	waited := spawn(func() { _, _ = waiterOf(t.peer).Wait(ctx, dead) })
	time.Sleep(50 * time.Millisecond)
	second := t.waiters.enqueue(t.b, longTTL, 0)
	cancel() // no Release follows, as if the waiter's process had died
	t.mustRelease(t.b, held)
	<-waited
	t.wantReleaseFrees(t.b, t.waiters.wantServed(second, dead.TTL+t.h.Late+wakeUpTimeout))
}
