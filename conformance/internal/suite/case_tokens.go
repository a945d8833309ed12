package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var tokensChecks = []check{
	{"tokens/over-release", lawTokens, "A hold's token is larger than those of all earlier holds of the key, which were released.", needTokens, tokensOverRelease},
	{"tokens/over-expiry", lawTokens, "A hold's token is larger than those of all earlier holds of the key, which ran out.", needTokens | needExpiry, tokensOverExpiry},
	{"tokens/over-repeats", lawTokens, "A hold's token is larger than those of all earlier holds of the key, whatever was refused or repeated between.", needTokens, tokensOverRepeats},
	{"tokens/floor", lawTokens, "A new grant is at least the floor asked for, and above all earlier tokens even if the floor is not.", needTokens, tokensFloor},
	{"tokens/exact", lawTokens, "Tokens of sixteen digits still reach their floors, and rise.", needTokens, tokensExact},
	{"tokens/fast-clock", lawTokens, "Tokens rise whatever a client's clock says.", needTokens, tokensFastClock},
}

func tokensOverRelease(t *trial) {
	var last backend.Token
	for range 10 {
		last = wantHigherToken(t, t.b, t.newLease(longTTL), last)
		last = wantHigherToken(t, t.peer, t.newLease(longTTL), last)
	}
}

func tokensOverExpiry(t *trial) {
	t.terms.runTimed(func(term time.Duration) {
		var last backend.Token
		for range 2 {
			held := t.terms.acquireAndLapse(term)
			t.wantLaterToken(held.Token, last)
			next := t.terms.acquireLapsed(t.peer)
			t.wantLaterToken(next.Token, held.Token)
			last = next.Token
			t.mustRelease(t.peer, next)
		}
	})
}

func tokensOverRepeats(t *trial) {
	var last backend.Token
	for range 5 {
		want := t.newLease(longTTL)
		held := t.mustAcquire(t.b, want)
		t.wantLaterToken(held.Token, last)
		last = held.Token
		t.wantErrHeld(t.peer)
		t.mustAcquire(t.b, want)
		t.mustRenew(t.b, held)
		t.wantErrLost("Renew by another than the holder", func() error { return t.peer.Renew(t.ctx, t.newLease(longTTL)) })
		t.mustRelease(t.b, held)
		t.mustRelease(t.b, held)
	}
}

func tokensFloor(t *trial) {
	want := t.leaseWithToken(1 << 40)
	last := wantHigherToken(t, t.b, want, want.Token-1)
	for _, floor := range []backend.Token{0, 1, last - 1, last, last + 1, last + 500} {
		last = wantHigherToken(t, t.peer, t.leaseWithToken(floor), max(last, floor-1))
	}
}

// tokensExact checks that large tokens lose no precision: a double keeps 53 bits, Lua's tostring 14
// digits. The floor exceeds all clock-based tokens, but leaves room for the store's other users.
func tokensExact(t *trial) {
	last := wantHigherToken(t, t.b, t.newLease(longTTL), 0)
	want := t.newLease(longTTL)
	held := t.acquireAtLeast(want, max(last, 1<<52)+101)
	held = t.acquireAtLeast(want, held.Token+2)
	t.mustRelease(t.b, held)
	last = held.Token
	for range 20 {
		last = wantHigherToken(t, t.peer, t.newLease(longTTL), last)
	}
}

func tokensFastClock(t *trial) {
	var last backend.Token
	for _, ahead := range []time.Duration{time.Hour, 0, 24 * 365 * time.Hour, time.Minute, 0} {
		want := t.newLease(longTTL)
		want.Start = want.Start.Add(ahead)
		last = wantHigherToken(t, t.b, want, last)
	}
}
