package suite

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var waitChecks = []check{
	{"wait/free", 13, "Wait for a free key does not wait.", waiting, waitFree},
	{"wait/own", 4, "Wait by the holder, as after a lost reply, does not wait, and the hold keeps its token.", waiting, waitOwn},
	{"wait/release", 13, "A waiter gets the key when it is released, by whichever client it waits.", waiting, waitRelease},
	{"wait/woken", 13, "A Release wakes the waiters: a Waiter need not poll.", waiting | counting, waitWoken},
	{"wait/expiry", 13, "A waiter gets the key when the holder's lease runs out.", waiting | expiry, waitExpiry},
	{"wait/grant", 13, "What a waiter gets is a hold like any other: its own, exclusive, renewable, with a larger token.", waiting, waitGrant},
	{"wait/floor", 5, "What a waiter gets is at least the floor it asked for.", waiting | fencing, waitFloor},
	{"wait/term", 2, "The term of what a waiter gets lasts to the end of its validity, and ends.", waiting | expiry, waitTerm},
	{"wait/cancel", 8, "A cancelled Wait returns at once with the context's error, and harms nobody.", waiting, waitCancel},
	{"wait/seen", 12, "A Wait returns a Key with its error only if another owner held the key.", waiting, waitSeen},
	{"wait/cancel-race", 10, "If a grant races with the cancel of its Wait, the caller's Release undoes it.", waiting, waitCancelRace},
}

func waitFree(t *trial) {
	for _, b := range []backend.Backend{t.b, t.peer} {
		t.promptly("Wait for a free key", func() { t.release(b, t.waiters.locked(b, long, 0)) })
	}
	t.free()
}

func waitOwn(t *trial) {
	want := t.lease(long)
	held := t.acquire(t.b, want)
	t.promptly("Wait by the holder", func() {
		got, err := waiterOf(t.b).Wait(t.ctx, want)
		switch {
		case err != nil:
			t.Errorf("Wait by the holder: %v, want nil", err)
		case got.TTL > 0 && got.Token != held.Token:
			t.Errorf("Wait by the holder: token %d, want %d as before", got.Token, held.Token)
		}
	})
	t.wantSameToken(want, held)
	t.holds(held)
	t.wantReleaseFrees(t.b, held)
}

func waitRelease(t *trial) {
	for _, b := range []backend.Backend{t.b, t.peer} {
		held := t.acquire(t.b, t.lease(long))
		w := t.waiters.queue(b, long, 0)
		t.release(t.b, held)
		t.wantReleaseFrees(b, t.waiters.served(w, waitLimit))
	}
}

func waitExpiry(t *trial) {
	t.terms.withShortLease(func(_ backend.Lease, term time.Duration) string {
		w := t.waiters.queue(t.peer, long, 0)
		t.release(t.peer, t.waiters.served(w, term+t.late+waitLimit))
		return judged
	})
}

func waitGrant(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	w := t.waiters.queue(t.b, long, 0)
	t.release(t.b, held)
	got := t.waiters.served(w, waitLimit)
	t.wantLaterToken(got.Token, held.Token)
	t.wantSameToken(got, got)
	t.holds(got)
	t.lostRelease("repeated after another got the key", t.b, held)
	t.holds(got)
	t.wantReleaseFrees(t.b, got)
}

func waitFloor(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	w := t.waiters.queue(t.b, long, held.Token+1000)
	t.release(t.b, held)
	got := t.waiters.served(w, waitLimit) // lock has looked at its token
	t.release(t.b, got)
	rising(t, t.peer, t.lease(long), got.Token)
}

func waitTerm(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		held := t.acquire(t.b, t.lease(long))
		w := t.waiters.queue(t.b, term, 0)
		t.release(t.b, held)
		got := t.waiters.served(w, waitLimit)
		if time.Until(got.Until()) < term/2 {
			return stalled
		}
		missed := t.terms.lockedUntil(got.Until(), term)
		time.Sleep(t.late)
		t.free()
		return missed
	})
}

func waitCancel(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	for _, b := range []backend.Backend{t.b, t.peer} {
		t.promptly("cancelling a Wait", func() { t.waiters.cancelled(b) })
	}
	t.holds(held)
	t.wantReleaseFrees(t.b, held)
}

func waitSeen(t *trial) {
	for because, ctx := range deadContexts(t) {
		want := t.lease(long)
		got, err := waiterOf(t.b).Wait(ctx, want)
		switch {
		case err == nil:
			t.Errorf("a Wait whose context has ended: nil, want %v", because)
		case got.Key != "":
			t.Errorf("a Wait for a free key, beside %v: the key %q, want none, as nobody held it", err, got.Key)
		}
		t.undo(t.b, want)
		t.free()
	}
}

func waitCancelRace(t *trial) {
	for range 30 {
		held := t.acquire(t.b, t.lease(long))
		want := t.lease(long)
		ctx, cancel := context.WithCancel(t.ctx)
		var wg sync.WaitGroup
		wg.Go(func() { _, _ = waiterOf(t.peer).Wait(ctx, want) })
		wg.Go(func() { time.Sleep(rand.N(3 * time.Millisecond)); cancel() })
		time.Sleep(rand.N(3 * time.Millisecond))
		t.release(t.b, held)
		wg.Wait()
		t.undo(t.peer, want)
		t.free()
	}
}
