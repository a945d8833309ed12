package suite

import "github.com/distmutex/distmutex/backend"

// rising takes the key and releases it, and checks that its token is above last.
func rising(t *trial, b backend.Backend, want backend.Lease, last backend.Token) backend.Token {
	t.Helper()
	got := t.acquire(b, want)
	if got.Token <= last {
		t.Fatalf("token %d, want more than the %d before", got.Token, last)
	}
	t.release(b, got)
	return got.Token
}

// soonRising is rising during and after an outage.
func soonRising(t *trial, b backend.Backend, last backend.Token) backend.Token {
	t.Helper()
	got := t.soonAcquired(b)
	if got.Token <= last {
		t.Fatalf("token %d, want more than the %d before", got.Token, last)
	}
	t.release(b, got)
	return got.Token
}
