package suite

import (
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// longPark is a duration for Park that keeps a key locked for longer than any case runs.
const longPark = time.Hour

// parkingHolder is the description that the cases pass to Park.
var parkingHolder = backend.Holder{Host: "host", PID: 7, Process: "program", Label: "parked", Since: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)}

// parkSteps are the test helpers for Park, which keeps a key locked without renewals.
type parkSteps struct{ *trial }

// tryPark parks a lease, and returns until when the key is certain to stay locked.
func (t parkSteps) tryPark(b backend.Backend, held backend.Lease, d time.Duration) (until time.Time, err error) {
	held.Start = time.Now()
	t.faults.recordForOwner("a park for "+d.String()+" is asked for by", held.Owner)
	err = t.retryUnknown(func() error { return stackOf(b).Park(t.ctx, held, d, parkingHolder) })
	return held.Start.Add(d - backend.Drift(d)), err
}

// mustPark parks held for d. An answer after valid, the end of held's validity, is inconclusive.
func (t parkSteps) mustPark(held backend.Lease, valid time.Time, d time.Duration) (until time.Time) {
	t.Helper()
	until, err := t.tryPark(t.b, held, d)
	t.terms.requireBefore(valid)
	t.wantNil(fmt.Sprintf("Park for %v by the holder", d), err)
	return until
}

// mustRevoke revokes a parked key. A stall excuses an error: the client may have repeated its
// request after the first one had freed the key.
func (t parkSteps) mustRevoke(held backend.Lease) time.Duration {
	t.Helper()
	left, err := t.operator.revoke(held.Token)
	if err != nil {
		t.timingFatalf("Revoke of a parked key: %v, want nil", err)
	}
	return left
}

// afterTerm runs a scenario with a key that is parked for d, and whose holder's term is over.
func (t parkSteps) afterTerm(d time.Duration, scenario func(held backend.Lease, term time.Duration)) {
	t.Helper()
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		t.mustPark(held, held.Until(), d)
		t.wantLockedAfter(term)
		scenario(held, term)
	})
}

// wantLockedAfter checks that a key with a park of at least longPark is still locked after a term.
func (t parkSteps) wantLockedAfter(term time.Duration) {
	t.Helper()
	until := time.Now().Add(longPark / 2)
	t.terms.sleepPastExpiry(term)
	t.terms.wantRefusedBefore(until)
}

// mustRestartTerm starts the term of a parked lease anew.
func (t parkSteps) mustRestartTerm(r leaseCall, held backend.Lease) backend.Lease {
	t.Helper()
	held.Start = time.Now()
	got, err := r.send(t.trial, held)
	t.terms.wantTermBegun(r.verb+" by the owner of a parked key", held, err)
	if got.Token < held.Token {
		t.provenFatalf("%s by the owner of a parked key: the token went back from %d to %d", r.verb, held.Token, got.Token)
	}
	t.terms.requireHalfLeft(held)
	if got.Token > held.Token { // a layer may forget the token some time after the holder's term
		t.timingFatalf("%s by the owner of a parked key: token %d, want %d as before", r.verb, got.Token, held.Token)
	}
	return got
}

// isParked reports whether the inspection shows held as parked, with about longPark left.
func isParked(seen backend.Inspection, held backend.Lease) bool {
	return seen.Held && seen.Parked && !seen.Revoked && !seen.Endless && (seen.Left-longPark).Abs() < 10*time.Minute &&
		seen.Token == held.Token && seen.Holder != nil && *seen.Holder == parkingHolder
}
