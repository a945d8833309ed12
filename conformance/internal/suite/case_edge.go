package suite

import (
	"errors"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

// These cases test values exactly at the contract's limits. For the limits that are constants, the
// cases input/… and park/input test values just beyond them.
var edgeChecks = []check{
	{"edge/term", lawValidity, "Terms up to the backend's largest are granted and renewed, and none overflows into a short one.", runWithinAllowance, edgeTerm},
	{"edge/term-beyond", lawInput, "A term just above the backend's largest is refused with an InvalidError of TTL, and changes nothing.", runWithinAllowance, edgeTermBeyond},
	{"edge/token", lawTokens, "A grant reaches a floor of MaxToken, and no later grant of the key has a token beyond it or below it.", needTokens | exhaustsTokens, edgeToken},
	{"edge/key", lawInput, "Every call that the backend offers works with a key of MaxKey bytes.", runWithinAllowance, edgeKey},
	{"edge/owner", lawInput, "An owner may be very short.", runWithinAllowance, edgeOwner},
}

// overflowingTerms returns the TTLs between longTTL and limit that just overflow an 8, 16 or 32-bit
// count of ns, µs, ms or s. A store with such a field makes them tiny, zero or negative.
func overflowingTerms(limit time.Duration) (all []time.Duration) {
	for _, unit := range []time.Duration{time.Nanosecond, time.Microsecond, time.Millisecond, time.Second} {
		for _, bits := range []int{7, 8, 15, 16, 31, 32} {
			if term := unit << bits; term > longTTL && term < limit {
				all = append(all, (term + time.Millisecond - 1).Truncate(time.Millisecond))
			}
		}
	}
	return all
}

func edgeTerm(t *trial) {
	largest := backend.MaxTTLOf(t.b)
	key := t.key
	for term := range asFarAsTimeAllows(t, append([]time.Duration{largest}, overflowingTerms(largest)...)) {
		t.key = key + ":" + term.String()
		held := t.mustAcquire(t.b, t.newLease(term))
		wantNoOverflow(t, "Acquire", held)
		renewed := startingNow(held)
		wantNilWhileValid(t, "Renew for "+held.TTL.String(), held, t.tryRenew(t.b, renewed))
		wantNoOverflow(t, "Renew", renewed)
		wantNilWhileValid(t, "Release", renewed, t.tryRelease(t.b, renewed))
		t.markAllReleased()
	}
}

// wantNoOverflow waits until an overflowed TTL would have expired, and checks the key is held.
func wantNoOverflow(t *trial, verb string, held backend.Lease) {
	t.Helper()
	time.Sleep(backend.MinTTL)
	_, err := t.tryAcquire(t.peer, t.newLease(longTTL))
	if !errors.Is(err, backend.ErrHeld) && time.Now().Before(held.Until()) {
		t.Fatalf("another owner's Acquire, just after the holder's %s for %v: %v, want ErrHeld. Check the type in which the store keeps a term", verb, held.TTL, err)
	}
}

func edgeTermBeyond(t *trial) {
	beyond := backend.MaxTTLOf(t.b) + time.Millisecond
	refuses := func(verb string, l backend.Lease) {
		t.Helper()
		call := verbsOf(t.b)[verb]
		if call == nil {
			return
		}
		l.TTL = beyond
		t.releaseAtEnd(l)
		err := t.retryUnknown(func() error { return call(t.ctx, l) })
		if invalid, ok := errors.AsType[*backend.InvalidError](err); !ok || invalid.Field != "TTL" {
			t.Fatalf("%s for %v, which is a millisecond more than backend.MaxTTLOf: %v, want an InvalidError of TTL", verb, beyond, err)
		}
	}
	refuses("Acquire", t.newLease(longTTL))
	refuses("Wait", t.newLease(longTTL))
	held := t.mustAcquireWhenFree(t.b)
	t.relyOn(held)
	refuses("Renew", held)
	t.wantStillHeld(t.b, held)
}

func edgeToken(t *trial) {
	if !t.virtual || !newMakesSeparateStores(t) {
		t.end(report.Finding{Result: report.NotApplicable, Why: "the largest token could use up a store that outlives the case"})
	}
	last := wantHigherToken(t, t.b, t.leaseWithToken(backend.MaxToken-1), backend.MaxToken-2)
	if last < backend.MaxToken {
		last = wantHigherToken(t, t.peer, t.leaseWithToken(backend.MaxToken), last)
	}
	if last != backend.MaxToken {
		t.Fatalf("token %d, want at most MaxToken (%d)", last, backend.MaxToken)
	}
	if got, err := t.b.Acquire(t.ctx, t.trackedLease(t.key, longTTL)); err == nil { // an error is expected, so don't retry
		t.Fatalf("Acquire of a key whose last token was MaxToken (%d): granted with token %d, want an error, since no valid token is larger", last, got.Token)
	}
	t.seen.Size.MaxToken = true
}

// newMakesSeparateStores reports whether each Harness.New makes a store with its own tokens.
func newMakesSeparateStores(t *trial) bool {
	other := newShortLivedClient(t)
	want := t.leaseWithToken(backend.MaxToken / 4 * 3) // higher than any other case or clock reaches
	held := t.mustAcquire(t.b, want)
	defer t.mustRelease(t.b, held)
	rival := t.newLease(longTTL)
	got, err := unrecorded(other.b).Acquire(t.ctx, rival) // unrecorded, as it may be another store
	releaseQuietly(t.ctx, other.b, rival)
	return err == nil && got.Token < want.Token
}

// edgeKey checks that the longest key works in every call, even if the backend appends a suffix.
func edgeKey(t *trial) {
	t.key += strings.Repeat("k", backend.MaxKey-len(t.key))
	t.relyOn(t.newLease(longTTL)) // skip the case if acquiring takes longer than the TTL
	var held backend.Lease
	if needWaiter.met(t) {
		held = t.waiters.mustLock(t.b, longTTL, 0)
	} else {
		held = t.mustAcquire(t.b, t.newLease(longTTL))
	}
	t.relyOn(held)
	if (needInspector | needDescriber).met(t) {
		wantNilWhileValid(t, "Describe", held, t.retryUnknown(func() error { return stackOf(t.b).Describe(t.ctx, held, parkingHolder) }))
		if seen := t.operator.inspect(); !inspectionMatches(seen, held, parkingHolder) {
			t.Fatalf("Inspect of the longest key: %+v by %+v, want it held with token %d by %+v", seen, seen.Holder, held.Token, parkingHolder)
		}
	}
	if needParker.met(t) {
		t.parks.mustPark(held, held.Until(), t.longTTL)
	}
	t.wantStillHeld(t.b, held)
	holder := t.b
	if needTransferrer.met(t) {
		held = transferFor(t, held, longTTL)
		holder = t.peer
	}
	t.wantReleaseFrees(holder, held)
	t.markAllReleased()
}

// edgeOwner checks that a short Owner works. It uses six random letters and not fewer, since a
// shorter Owner might equal an earlier one that the store still remembers.
func edgeOwner(t *trial) {
	want := t.newLease(longTTL)
	want.Owner = want.Owner[:6]
	held := t.mustAcquire(t.b, want)
	t.relyOn(held)
	t.wantHeldThenRelease(t.b, held)
	t.markAllReleased()
}
