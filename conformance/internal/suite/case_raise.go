package suite

import "github.com/distmutex/distmutex/backend"

var raiseChecks = []check{
	{"raise/larger", 5, "The holder's Acquire with a larger token raises its token to at least that one.", fencing, raiseLarger},
	{"raise/smaller", 5, "The holder's Acquire with no larger token leaves its token as it is.", fencing, raiseSmaller},
	{"raise/repeat", 5, "A raise sent twice raises once.", fencing, raiseRepeat},
	{"raise/next-above", 5, "The next holder's token is above all that a raise reserved.", fencing, raiseNextAbove},
	{"raise/first", 5, "The tokens that a grant claims from First on belonged to no other owner, even if the term ended before a raise.", fencing | expiry, raiseFirst},
	{"raise/foreign", 5, "Only the holder raises its token.", fencing, raiseForeign},
}

func raiseLarger(t *trial) {
	want := t.lease(long)
	held := t.acquire(t.b, want)
	raised := t.acquireAtLeast(want, held.Token+1)
	t.acquireAtLeast(want, raised.Token+1000)
	t.holds(held)
	t.release(t.b, held)
}

func raiseSmaller(t *trial) {
	want := t.lease(long)
	want.Token = 1 << 40
	held := t.acquire(t.b, want)
	for _, want.Token = range []backend.Token{0, 1, held.Token - 1, held.Token} {
		t.wantSameToken(want, held)
	}
	t.release(t.b, held)
}

func raiseRepeat(t *trial) {
	want := t.lease(long)
	held := t.acquire(t.b, want)
	to := held.Token + 100
	raised := t.acquireAtLeast(want, to)
	for _, want.Token = range []backend.Token{to, 0} {
		t.wantSameToken(want, raised)
	}
	t.release(t.b, held)
}

func raiseNextAbove(t *trial) {
	want := t.lease(long)
	held := t.acquire(t.b, want)
	to := t.acquireAtLeast(want, held.Token+1000).Token
	t.release(t.b, held) // by its first token: the owner counts
	rising(t, t.peer, t.lease(long), to)
}

func raiseFirst(t *trial) {
	t.terms.withLapsedLease(func(held backend.Lease) string {
		claims(t, held, 0)
		other, ok := t.terms.next(t.peer)
		if !ok {
			return late
		}
		claims(t, other, held.Token)
		raised := other
		raised.Token += 100
		raised = t.acquire(t.peer, raised)
		claims(t, raised, held.Token)
		t.release(t.peer, raised)

		held.Token, held.TTL = raised.Token+100, t.long // so that no answer comes too late
		if again, err := t.tryAcquire(t.b, held); err == nil {
			claims(t, again, raised.Token)
		}
		t.undo(t.b, held)
		return judged
	})
}

// claims checks that a grant claims no token up to last, and ends at its own.
func claims(t *trial, got backend.Lease, last backend.Token) {
	t.Helper()
	if got.First != 0 && (got.First <= last || got.First > got.Token) {
		t.provenf("a grant of token %d says that all from %d on are its own; %d was another's", got.Token, got.First, last)
	}
}

func raiseForeign(t *trial) {
	want := t.lease(long)
	held := t.acquire(t.b, want)
	other := t.lease(long)
	other.Token = held.Token + 1000
	if got, err := t.tryAcquire(t.peer, other); err == nil {
		t.Fatalf("a raise by another than the holder: granted with token %d, want ErrHeld", got.Token)
	}
	t.lost("Renew by another than the holder", func() error { return t.peer.Renew(t.ctx, other) })
	t.wantSameToken(want, held)
	t.release(t.b, held)
}
