package suite

import "github.com/distmutex/distmutex/backend"

// wantLaterToken checks that token is larger than earlier, unless the backend has no tokens.
func (t *trial) wantLaterToken(token, earlier backend.Token) {
	t.Helper()
	if !t.h.Unfenced && token <= earlier {
		t.provenFatalf("token %d, want more than the %d before", token, earlier)
	}
}

// wantSameToken repeats the holder's Acquire, and checks that the token stays.
func (t *trial) wantSameToken(want, held backend.Lease) {
	t.Helper()
	if again := t.mustAcquire(t.b, want); !t.h.Unfenced && again.Token < held.Token {
		t.provenFatalf("the holder's token went back from %d to %d", held.Token, again.Token)
	} else if again.Token != held.Token {
		t.Errorf("the holder's Acquire with a floor of %d: token %d, want %d as before", want.Token, again.Token, held.Token)
	}
}

// acquireAtLeast acquires with the given floor, which must be above all earlier tokens. It records
// in t.seen if the granted token exceeds the floor. judgeHistory finds a token below the floor.
func (t *trial) acquireAtLeast(want backend.Lease, floor backend.Token) backend.Lease {
	t.Helper()
	want.Token = floor
	got := t.mustAcquire(t.b, want)
	t.seen.ExceedsFloor = t.seen.ExceedsFloor || got.Token > floor
	return got
}

// wantHigherToken takes the key and releases it, and checks that its token is above last.
func wantHigherToken(t *trial, b backend.Backend, want backend.Lease, last backend.Token) backend.Token {
	t.Helper()
	got := t.mustAcquire(b, want)
	t.wantLaterToken(got.Token, last)
	t.mustRelease(b, got)
	return got.Token
}

// wantHigherTokenWhenFree retries Acquire until the key is free, and wants a token above last.
func wantHigherTokenWhenFree(t *trial, b backend.Backend, last backend.Token) backend.Token {
	t.Helper()
	got := t.mustAcquireWhenFree(b)
	t.wantLaterToken(got.Token, last)
	t.mustRelease(b, got)
	return got.Token
}

// wantTokensRiseOver causes a fault a number of times, and wants both clients' tokens to rise over
// each. cause returns when the store serves again.
func wantTokensRiseOver(t *trial, times int, cause func(i int)) {
	t.Helper()
	last := wantHigherTokenWhenFree(t, t.b, 0)
	for i := range times {
		cause(i)
		last = wantHigherTokenWhenFree(t, t.b, last)
		last = wantHigherTokenWhenFree(t, t.peer, last)
	}
}
