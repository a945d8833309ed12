// Package stored tests that today's code opens fixed data in each format that a server may have
// stored. Never edit that data to make a test pass: migrate it in the backend. Package cas and the
// command's package filelock have such tests of their own.
package stored

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// storedToken is far above any token that comes from a clock, so a larger token shows that the
// stored token was read.
const storedToken backend.Token = 4000000000000000

// storedTerm is the rest of each stored lease. It outlasts the test.
const storedTerm = 10 * time.Minute

// ttl is the term of the leases that the tests ask for.
const ttl = 5 * time.Second

func newLease(key, owner string) backend.Lease {
	return backend.Lease{Key: key, Owner: owner, TTL: ttl, Start: time.Now()}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantHeld checks that the key is refused to a new owner, and returns what Inspect says about it.
func wantHeld(t *testing.T, b backend.Backend, key string) backend.Inspection {
	t.Helper()
	if _, err := b.Acquire(t.Context(), newLease(key, "stranger")); !errors.Is(err, backend.ErrHeld) {
		t.Fatalf("Acquire of %q by a new owner: got %v, want ErrHeld", key, err)
	}
	seen, err := backend.Resolve(b).Inspect(t.Context(), key)
	must(t, err)
	if !seen.Held || seen.Token != storedToken {
		t.Errorf("Inspect of %q: got %+v, want a hold with the stored token", key, seen)
	}
	return seen
}

// wantFree checks that a new owner gets the key, with a token above the stored one.
func wantFree(t *testing.T, b backend.Backend, key string) {
	t.Helper()
	got, err := b.Acquire(t.Context(), newLease(key, "next"))
	if err != nil || got.Token <= storedToken {
		t.Errorf("Acquire of %q: got the token %d and %v, want a token above %d", key, got.Token, err, storedToken)
	}
}

// wantOwnedBy checks that the stored owner can renew and release the key.
func wantOwnedBy(t *testing.T, b backend.Backend, held backend.Lease) {
	t.Helper()
	held.Token = storedToken
	if err := errors.Join(b.Renew(t.Context(), held), b.Release(t.Context(), held)); err != nil {
		t.Errorf("%s has lost %q: %v", held.Owner, held.Key, err)
	}
}
