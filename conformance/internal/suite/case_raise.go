package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var raiseChecks = []check{
	{"raise/larger", 5, "The holder's Acquire with a larger token raises its token to that one.", fencing, raiseLarger},
	{"raise/smaller", 5, "The holder's Acquire with no larger token leaves its token as it is.", fencing, raiseSmaller},
	{"raise/repeat", 5, "A raise sent twice raises once.", fencing, raiseRepeat},
	{"raise/next-above", 5, "The next holder's token is above all that a raise reserved.", fencing, raiseNextAbove},
	{"raise/first", 5, "The tokens that a grant claims from First on belonged to no other owner, even if the term ended before a raise.", fencing | expiry, raiseFirst},
	{"raise/foreign", 5, "Only the holder raises its token.", fencing, raiseForeign},
}

// raise asks for the holder's key again, with a token.
func raise(t *trial, want backend.Lease, to, result backend.Token) {
	t.Helper()
	want.Token = to
	if got := t.acquire(t.b, want); got.Token != result {
		t.Errorf("the holder asked for %d: token %d, want %d", to, got.Token, result)
	}
}

func raiseLarger(t *trial) {
	want := t.lease(long)
	held := t.acquire(t.b, want)
	raise(t, want, held.Token+1, held.Token+1)
	raise(t, want, held.Token+1000, held.Token+1000)
	t.holds(held)
	t.release(t.b, held)
}

func raiseSmaller(t *trial) {
	want := t.lease(long)
	want.Token = 1 << 40
	held := t.acquire(t.b, want)
	for _, to := range []backend.Token{0, 1, held.Token - 1, held.Token} {
		raise(t, want, to, held.Token)
	}
	t.release(t.b, held)
}

func raiseRepeat(t *trial) {
	want := t.lease(long)
	held := t.acquire(t.b, want)
	to := held.Token + 100
	raise(t, want, to, to)
	raise(t, want, to, to)
	raise(t, want, 0, to)
	t.release(t.b, held)
}

func raiseNextAbove(t *trial) {
	want := t.lease(long)
	held := t.acquire(t.b, want)
	to := held.Token + 1000
	raise(t, want, to, to)
	t.release(t.b, held) // by its first token: the owner counts
	rising(t, t.peer, t.lease(long), to)
}

func raiseFirst(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		held, ok := t.terms.lapsed(term)
		if !ok {
			return stalled
		}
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
		t.Errorf("a grant of token %d says that all from %d on are its own; %d was another's", got.Token, got.First, last)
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
	raise(t, want, 0, held.Token)
	t.release(t.b, held)
}
