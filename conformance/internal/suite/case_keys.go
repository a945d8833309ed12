package suite

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/oddkeys"
)

var keysChecks = []check{
	{"keys/any-bytes", lawInput, "A key is any 1 to 1024 bytes without NUL, and comes back as it was given.", needNothing, keysAnyBytes},
	{"keys/apart", lawExclusion, "Keys that differ in anything at all are different locks.", needNothing, keysApart},
	{"keys/collisions", lawExclusion, "Keys whose hashes collide are different locks.", runWithinAllowance, keysCollisions},
}

func keysAnyBytes(t *trial) {
	for _, key := range oddkeys.Containing(t.key) {
		want := t.newLeaseOf(key, longTTL)
		got := t.mustAcquire(t.b, want)
		if got.Key != key || got.Owner != want.Owner {
			t.Errorf("Acquire of %q: key %q and owner, want both as asked", key, got.Key)
		}
		t.mustRenew(t.b, got)
		t.mustRelease(t.b, got)
	}
}

// keysApart takes similar keys in both orders, since a key may block only the keys that it begins
// with, or only those that begin with it.
func keysApart(t *trial) {
	wantKeysApart(t, oddkeys.Containing(t.key))
	reversed := oddkeys.Containing(newKey(t))
	slices.Reverse(reversed)
	wantKeysApart(t, reversed)
}

// wantKeysApart takes the keys one after the other, holds them all, and releases them in that order.
func wantKeysApart(t *trial, keys []string) {
	var all []backend.Lease
	for _, key := range keys {
		got, err := t.tryAcquire(t.b, t.newLeaseOf(key, longTTL))
		if errors.Is(err, backend.ErrHeld) {
			t.Fatalf("two keys are one lock: %s", describeCollision(t, key, all))
		}
		t.wantGranted(fmt.Sprintf("Acquire of %q beside %d other keys", key, len(all)), err)
		all = append(all, got)
	}
	// ErrLost after the end of the term is correct, so it skips the case instead of failing it.
	judge := func(call string, held backend.Lease, err error) {
		t.Helper()
		if errors.Is(err, backend.ErrLost) && held.Ended(time.Now()) {
			t.notChecked("the calls were so slow that a term ended")
		}
		t.wantNil(call+" by the holder", err)
	}
	for i, held := range all {
		if i > 0 { // check that the previous Release has not harmed this lease
			renewed := startingNow(held)
			judge("Renew", held, t.tryRenew(t.b, renewed))
			held = renewed
		}
		judge("Release", held, t.tryRelease(t.b, held))
	}
	t.markAllReleased()
}

func keysCollisions(t *trial) {
	for c := range asFarAsTimeAllows(t, oddkeys.Collisions(t.key)) {
		t.key = c.A
		held := t.mustAcquire(t.b, t.newLease(longTTL))
		t.relyOn(held)
		t.key = c.B
		other, err := t.acquireWhenFree(t.b, c.B)
		if errors.Is(err, backend.ErrHeld) {
			t.Fatalf("%q is refused while %q is held. These keys collide under %s", c.B, c.A, c.Hash)
		}
		t.wantGranted(fmt.Sprintf("Acquire of %q while %q is held", c.B, c.A), err)
		t.mustRelease(t.b, held)
		t.mustRelease(t.b, other)
		t.markAllReleased()
	}
}

// describeCollision names a refused key and the held key it collides with, found by releasing each.
func describeCollision(t *trial, key string, all []backend.Lease) string {
	name := func(key string) string {
		if len(key) > 200 {
			return fmt.Sprintf("%d bytes that end with %q", len(key), key[len(key)-5:])
		}
		return strconv.Quote(key)
	}
	for _, held := range all {
		_ = t.tryRelease(t.b, held)
		if _, err := t.tryAcquire(t.b, t.newLeaseOf(key, longTTL)); err == nil {
			return name(held.Key) + " and " + name(key)
		}
	}
	return name(key) + " and another"
}
