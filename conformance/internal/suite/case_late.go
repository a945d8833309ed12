package suite

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var lateChecks = []check{
	{"late/prompt", lawPromptCancel, "A call whose request does not arrive returns when its context ends, with an unknown outcome.", needHold, latePrompt},
	{"late/undone", lawNoOrphans, "An Acquire that arrives after its Release was called leaves nothing.", needHold, lateUndone},
	{"late/renew", lawOwnership, "A Renew that arrives when another has the key takes nothing from it.", needHold | needExpiry, lateRenew},
	{"late/release", lawOwnership, "A Release that arrives when another has the key takes nothing from it.", needHold | needExpiry, lateRelease},
	{"late/grant", lawValidity, "A grant that was a long time on its way counts from before its request.", needHold | needExpiry, lateGrant},
	{"late/overtaken", lawNoOrphans, "An Acquire that arrives after its owner's Release returned nil leaves nothing.", needDelay, lateOvertaken},
	{"late/every-request", lawNoOrphans, "Whichever request of a verb arrives after its owner's Release was answered, it changes nothing.", needDelay, lateEveryRequest},
	{"late/cancel", lawPromptCancel, "Every call whose request does not arrive returns when it is cancelled, long before its deadline.", needHold, lateCancel},
	{"late/own-reply", lawExclusion, "The reply to a request that arrives after its call has ended answers no later call.", needHold, lateOwnReply},
}

func latePrompt(t *trial) {
	deliver := t.faults.holdBack(t.b)
	asked := t.faults.wantAllTimeOut(t.b, deliver)
	deliver()
	for _, l := range asked {
		t.undo(t.b, l)
	}
	t.faults.awaitRecovery()
	t.wantKeyFree()
}

func lateUndone(t *trial) {
	for range 3 {
		want := t.trackedLease(t.key, longTTL)
		deliver := t.faults.holdBack(t.b)
		err := t.faults.callBriefly("Acquire", atDeadline, func(ctx context.Context) error { return errorOf(t.b.Acquire(ctx, want)) }, deliver)
		t.faults.wantTimedOut("Acquire that nobody answers", t.b, err)
		err = t.faults.callBriefly("Release", atDeadline, func(ctx context.Context) error { return t.b.Release(ctx, want) }, deliver)
		deliver()
		if err != nil {
			t.undo(t.b, want)
		}
		time.Sleep(briefWait) // let requests in flight arrive
		t.faults.awaitRecovery()
		t.wantKeyFree()
		next := t.mustAcquire(t.peer, t.newLease(longTTL))
		time.Sleep(briefWait)
		t.wantHeldThenRelease(t.peer, next)
	}
}

func lateRenew(t *trial) { deliverAfterExpiry(t, "Renew", t.b.Renew) }

func lateRelease(t *trial) { deliverAfterExpiry(t, "Release", t.b.Release) }

// deliverAfterExpiry holds a holder's call back until another owner has the key.
func deliverAfterExpiry(t *trial, verb string, call func(context.Context, backend.Lease) error) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		deliver := t.faults.holdBack(t.b)
		defer deliver()
		ctx, cancel := context.WithTimeout(t.ctx, term/10)
		defer cancel()
		late := startingNow(held)
		err := t.faults.wantReturn(verb, func() error { return call(ctx, late) }, deliver)
		t.terms.requireBefore(held.Until())
		t.faults.wantTimedOut(verb+" that nobody answers", t.b, err)
		if !t.terms.showLeaseTo(t.peer) {
			t.terms.inconclusive(machineStalled)
		}
		sleepUntil(latestTermEnd(time.Now(), term).Add(t.h.Late + t.slack))
		next := t.terms.acquireLapsed(t.peer)
		deliver()
		time.Sleep(briefWait)
		t.faults.awaitRecovery()
		t.wantHeldThenRelease(t.peer, next)
		t.wantErrLost("Renew after another held", func() error { return t.b.Renew(t.ctx, held) })
		t.wantKeyFree()
	})
}

func lateGrant(t *trial) {
	t.terms.runTimed(func(term time.Duration) {
		want := t.trackedLease(t.key, term)
		deliver := t.faults.holdBack(t.b)
		defer deliver()
		var got backend.Lease
		var err error
		answered := spawn(func() { got, err = t.b.Acquire(t.ctx, want) })
		time.Sleep(term / 2)
		if isClosed(answered) {
			t.faults.wantRequestsBlocked(t.b)
		}
		deliver()
		select {
		case <-answered:
		case <-time.After(wakeUpTimeout):
			t.harnessFailed("what Faults.Hold has kept back did not arrive within %v after deliver was called, or was not answered", wakeUpTimeout)
		}
		switch {
		case err == nil && got.Start.After(want.Start):
			t.Fatalf("a grant that took %v counts from %v after its request, want from before", term/2, got.Start.Sub(want.Start))
		case errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrLost):
			t.Fatalf("Acquire of a free key that took %v: %v", term/2, err)
		case err != nil:
			t.undo(t.b, want)
			t.terms.inconclusive(clientGaveUp)
		}
		if t.terms.countRefusals(got.Until(), term) == 0 {
			t.terms.inconclusive(machineStalled)
		}
	})
}

func lateCancel(t *trial) { wantAllCancellable(t, holdRequests) }

func lateOwnReply(t *trial) { wantNoStaleReply(t, holdRequests) }
