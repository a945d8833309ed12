package suite

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var lateChecks = []check{
	{"late/prompt", 8, "A call whose request does not arrive returns when its context ends, with an unknown outcome.", holding, latePrompt},
	{"late/undone", 10, "An Acquire that arrives after its Release was called leaves nothing.", holding, lateUndone},
	{"late/renew", 3, "A Renew that arrives when another has the key takes nothing from it.", holding | expiry, lateRenew},
	{"late/release", 3, "A Release that arrives when another has the key takes nothing from it.", holding | expiry, lateRelease},
	{"late/grant", 2, "A grant that was a long time on its way counts from before its request.", holding | expiry, lateGrant},
	{"late/overtaken", 10, "An Acquire that arrives after its owner's Release returned nil leaves nothing.", delaying, lateOvertaken},
	{"late/every-request", 10, "Whichever request of a verb arrives after its owner's Release was answered, it changes nothing.", delaying, lateEveryRequest},
	{"late/cancel", 8, "Every call whose request does not arrive returns when it is cancelled, long before its deadline.", holding, lateCancel},
	{"late/own-reply", 1, "The reply to a request that arrives after its call has ended answers no later call.", holding, lateOwnReply},
}

func latePrompt(t *trial) {
	deliver := t.faults.holdBack(t.b)
	asked := t.faults.unanswered(t.b, deliver)
	deliver()
	for _, l := range asked {
		t.undo(t.b, l)
	}
	t.faults.recovered()
	t.free()
}

func lateUndone(t *trial) {
	for range 3 {
		want := t.lease(long)
		t.note(want)
		deliver := t.faults.holdBack(t.b)
		ctx, cancel := context.WithTimeout(t.ctx, briefly)
		err := t.faults.returns("Acquire", func() error { _, err := t.b.Acquire(ctx, want); return err }, deliver)
		cancel()
		t.faults.answersNothing("Acquire that nobody answers", t.b, err)
		ctx, cancel = context.WithTimeout(t.ctx, briefly)
		err = t.faults.returns("Release", func() error { return t.b.Release(ctx, want) }, deliver)
		cancel()
		deliver()
		if err != nil {
			t.undo(t.b, want)
		}
		time.Sleep(briefly) // for what is still on its way
		t.faults.recovered()
		t.free()
		next := t.acquire(t.peer, t.lease(long))
		time.Sleep(briefly)
		t.refused(t.b)
		t.renew(t.peer, next)
		t.release(t.peer, next)
	}
}

func lateRenew(t *trial) { overdue(t, "Renew", t.b.Renew) }

func lateRelease(t *trial) { overdue(t, "Release", t.b.Release) }

// overdue has a call of a holder arrive when its lease has run out and another
// has the key.
func overdue(t *trial, verb string, call func(context.Context, backend.Lease) error) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) string {
		deliver := t.faults.holdBack(t.b)
		defer deliver()
		ctx, cancel := context.WithTimeout(t.ctx, term/10)
		defer cancel()
		late := held
		late.Start = time.Now()
		err := t.faults.returns(verb, func() error { return call(ctx, late) }, deliver)
		if !time.Now().Before(held.Until()) {
			return stalled
		}
		t.faults.answersNothing(verb+" that nobody answers", t.b, err)
		if !t.terms.lookBy(t.peer) {
			return stalled
		}
		sleepUntil(surelyOver(time.Now(), term).Add(t.late + t.slack))
		next, ok := t.terms.next(t.peer)
		if !ok {
			return stalled
		}
		deliver()
		time.Sleep(briefly)
		t.faults.recovered()
		t.refused(t.b)
		t.renew(t.peer, next)
		t.release(t.peer, next)
		t.lost("Renew after another held", func() error { return t.b.Renew(t.ctx, held) })
		t.free()
		return judged
	})
}

func lateGrant(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		want := t.lease(term)
		t.note(want)
		deliver := t.faults.holdBack(t.b)
		defer deliver()
		var got backend.Lease
		answer := make(chan error, 1)
		go func() {
			var err error
			got, err = t.b.Acquire(t.ctx, want)
			answer <- err
		}()
		time.Sleep(term / 2)
		if len(answer) > 0 {
			t.faults.silences(t.b)
		}
		deliver()
		var err error
		select {
		case err = <-answer:
		case <-time.After(waitLimit):
			t.harnessFailed("what Faults.Hold has kept back did not arrive within %v after deliver was called, or was not answered", waitLimit)
		}
		switch {
		case err == nil && got.Start.After(want.Start):
			t.Fatalf("a grant that took %v counts from %v after its request, want from before", term/2, got.Start.Sub(want.Start))
		case errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrLost):
			t.Fatalf("Acquire of a free key that took %v: %v", term/2, err)
		case err != nil:
			t.undo(t.b, want)
			return refused
		}
		refusals := 0
		for t.terms.refusedUntil(got.Until()) == judged {
			refusals++
			time.Sleep(term / 20)
		}
		if refusals == 0 {
			return stalled
		}
		return judged
	})
}

func lateCancel(t *trial) { cancelsAll(t, heldBack) }

func lateOwnReply(t *trial) { ownReply(t, heldBack) }
