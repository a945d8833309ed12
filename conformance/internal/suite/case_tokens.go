package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var tokensChecks = []check{
	{"tokens/over-release", 5, "A hold's token is larger than those of all earlier holds of the key, which were released.", fencing, tokensOverRelease},
	{"tokens/over-expiry", 5, "A hold's token is larger than those of all earlier holds of the key, which ran out.", fencing | expiry, tokensOverExpiry},
	{"tokens/over-repeats", 5, "A hold's token is larger than those of all earlier holds of the key, whatever was refused or repeated between.", fencing, tokensOverRepeats},
	{"tokens/floor", 5, "A new grant is at least the floor asked for, and above all earlier tokens even if the floor is not.", fencing, tokensFloor},
	{"tokens/exact", 5, "Tokens of sixteen digits still reach their floors, and rise.", fencing, tokensExact},
	{"tokens/fast-clock", 5, "Tokens rise whatever a client's clock says.", fencing, tokensFastClock},
}

func tokensOverRelease(t *trial) {
	var last backend.Token
	for range 10 {
		last = rising(t, t.b, t.lease(long), last)
		last = rising(t, t.peer, t.lease(long), last)
	}
}

func tokensOverExpiry(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		var last backend.Token
		for range 2 {
			held, ok := t.terms.lapsed(term)
			if !ok {
				return stalled
			}
			t.wantLaterToken(held.Token, last)
			next, ok := t.terms.next(t.peer)
			if !ok {
				return late
			}
			t.wantLaterToken(next.Token, held.Token)
			last = next.Token
			t.release(t.peer, next)
		}
		return judged
	})
}

func tokensOverRepeats(t *trial) {
	var last backend.Token
	for range 5 {
		want := t.lease(long)
		held := t.acquire(t.b, want)
		t.wantLaterToken(held.Token, last)
		last = held.Token
		t.refused(t.peer)
		t.acquire(t.b, want)
		t.renew(t.b, held)
		t.lost("Renew by another than the holder", func() error { return t.peer.Renew(t.ctx, t.lease(long)) })
		t.release(t.b, held)
		t.release(t.b, held)
	}
}

func tokensFloor(t *trial) {
	want := t.lease(long)
	want.Token = 1 << 40
	last := rising(t, t.b, want, want.Token-1)
	for _, floor := range []backend.Token{0, 1, last - 1, last, last + 1, last + 500} {
		want := t.lease(long)
		want.Token = floor
		last = rising(t, t.peer, want, max(last, floor-1))
	}
}

// A double has 53 bits, Lua's tostring fourteen digits. The floor is above
// all tokens from clocks and leaves room for those who share the store.
func tokensExact(t *trial) {
	last := rising(t, t.b, t.lease(long), 0)
	want := t.lease(long)
	held := t.acquireAtLeast(want, max(last, 1<<52)+101)
	held = t.acquireAtLeast(want, held.Token+2)
	t.release(t.b, held)
	last = held.Token
	for range 20 {
		last = rising(t, t.peer, t.lease(long), last)
	}
}

func tokensFastClock(t *trial) {
	var last backend.Token
	for _, ahead := range []time.Duration{time.Hour, 0, 24 * 365 * time.Hour, time.Minute, 0} {
		want := t.lease(long)
		want.Start = want.Start.Add(ahead)
		last = rising(t, t.b, want, last)
	}
}
