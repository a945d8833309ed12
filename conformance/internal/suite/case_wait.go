package suite

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var waitChecks = []check{
	{"wait/free", lawWaking, "Wait for a free key does not wait.", needWaiter, waitFree},
	{"wait/own", lawRepetition, "Wait by the holder, as after a lost reply, does not wait, and the hold keeps its token.", needWaiter, waitOwn},
	{"wait/release", lawWaking, "A waiter gets the key when it is released, by whichever client it waits.", needWaiter, waitRelease},
	{"wait/woken", lawWaking, "A Release wakes the waiters: a Waiter need not poll.", needWaiter | mayUseCutOff, waitWoken},
	{"wait/expiry", lawWaking, "A waiter gets the key when the holder's lease runs out, and not before.", needWaiter | needExpiry, waitExpiry},
	{"wait/grant", lawWaking, "What a waiter gets is a hold like any other: its own, exclusive, renewable, with a larger token.", needWaiter, waitGrant},
	{"wait/floor", lawTokens, "What a waiter gets is at least the floor it asked for.", needWaiter | needTokens, waitFloor},
	{"wait/term", lawValidity, "The term of what a waiter gets lasts to the end of its validity, and ends.", needWaiter | needExpiry, waitTerm},
	{"wait/cancel", lawPromptCancel, "A cancelled Wait returns at once with the context's error, and harms nobody.", needWaiter, waitCancel},
	{"wait/seen", lawErrors, "A Wait returns a Key with its error only if another owner held the key.", needWaiter, waitSeen},
	{"wait/cancel-race", lawNoOrphans, "If a grant races with the cancel of its Wait, the caller's Release undoes it.", needWaiter, waitCancelRace},
}

func waitFree(t *trial) {
	for _, b := range []backend.Backend{t.b, t.peer} {
		t.wantPromptReturn("Wait for a free key", func() { t.mustRelease(b, t.waiters.mustLock(b, longTTL, 0)) })
	}
	t.wantKeyFree()
}

func waitOwn(t *trial) {
	want := t.newLease(longTTL)
	held := t.mustAcquire(t.b, want)
	t.wantPromptReturn("Wait by the holder", func() {
		got, err := waiterOf(t.b).Wait(t.ctx, want)
		switch {
		case err != nil:
			t.Errorf("Wait by the holder: %v, want nil", err)
		case got.TTL > 0 && got.Token != held.Token:
			t.Errorf("Wait by the holder: token %d, want %d as before", got.Token, held.Token)
		}
	})
	t.wantSameToken(want, held)
	t.wantHeldThenFree(t.b, held)
}

func waitRelease(t *trial) {
	for _, b := range []backend.Backend{t.b, t.peer} {
		held := t.mustAcquire(t.b, t.newLease(longTTL))
		t.wantReleaseFrees(b, t.waiters.handOver(held, b, longTTL, 0))
	}
}

func waitExpiry(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		w := t.waiters.enqueue(t.peer, longTTL, 0)
		for range 3 { // the history shows if the waiter ignores a renewal that has succeeded
			sleepUntil(held.Start.Add(term / 2))
			held.Start = time.Now()
			_ = t.b.Renew(t.ctx, held)
		}
		t.mustRelease(t.peer, t.waiters.wantServed(w, term+t.h.Late+wakeUpTimeout))
	})
}

func waitGrant(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	got := t.waiters.handOver(held, t.b, longTTL, 0)
	t.wantLaterToken(got.Token, held.Token)
	t.wantSameToken(got, got)
	t.wantStillHeld(t.b, got)
	t.wantReleaseLost("repeated after another got the key", t.b, held)
	t.wantHeldThenFree(t.b, got)
}

func waitFloor(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	got := t.waiters.handOver(held, t.b, longTTL, held.Token+1000) // this also checks the token's floor
	t.mustRelease(t.b, got)
	wantHigherToken(t, t.peer, t.newLease(longTTL), got.Token)
}

func waitTerm(t *trial) {
	t.terms.runTimed(func(term time.Duration) {
		held := t.mustAcquire(t.b, t.newLease(longTTL))
		got := t.waiters.handOver(held, t.b, term, 0)
		if time.Until(got.Until()) < term/2 {
			t.terms.inconclusive(machineStalled)
		}
		t.terms.wantLockedUntil(got.Until(), term)
		time.Sleep(t.h.Late)
		t.wantKeyFree()
	})
}

func waitCancel(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	for _, b := range []backend.Backend{t.b, t.peer} {
		t.wantPromptReturn("cancelling a Wait", func() { t.waiters.waitAndCancel(b) })
	}
	t.wantHeldThenFree(t.b, held)
}

func waitSeen(t *trial) {
	for because, ctx := range endedContexts(t) {
		want := t.newLease(longTTL)
		got, err := waiterOf(t.b).Wait(ctx, want)
		switch {
		case err == nil:
			t.provenFatalf("a Wait whose context has ended: nil, want %v", because)
		case got.Key != "":
			t.provenFatalf("a Wait for a free key, beside %v: the key %q, want none, as nobody held it", err, got.Key)
		}
		t.undo(t.b, want)
		t.wantKeyFree()
	}
}

func waitCancelRace(t *trial) {
	for range 30 {
		held := t.mustAcquire(t.b, t.newLease(longTTL))
		want := t.newLease(longTTL)
		ctx, cancel := context.WithCancel(t.ctx)
		var wg sync.WaitGroup
		wg.Go(func() { _, _ = waiterOf(t.peer).Wait(ctx, want) })
		wg.Go(func() { time.Sleep(rand.N(3 * time.Millisecond)); cancel() })
		time.Sleep(rand.N(3 * time.Millisecond))
		t.mustRelease(t.b, held)
		wg.Wait()
		t.undo(t.peer, want)
		t.wantKeyFree()
	}
}
