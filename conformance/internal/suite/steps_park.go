package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

// longPark is a park that does not end while a case runs.
const longPark = time.Hour

// parker is the holder that the cases park with.
var parker = backend.Holder{Host: "host", PID: 7, Process: "program", Label: "parked", Since: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)}

// parkSteps call the Parker of a backend.
type parkSteps struct{ *trial }

// try parks a lease, and returns until when the key is certain to stay locked.
func (t parkSteps) try(b backend.Backend, held backend.Lease, d time.Duration) (until time.Time, err error) {
	held.Start = time.Now()
	t.faults.recordOf("a park for "+d.String()+" is asked for by", held.Owner)
	err = t.persist(func() error { return backend.Resolve(raw(b)).Park(t.ctx, held, d, parker) })
	return held.Start.Add(d - backend.Drift(d)), err
}

// park parks a lease that is valid until a time. It returns false if the answer came after that.
func (t parkSteps) park(held backend.Lease, valid time.Time, d time.Duration) (until time.Time, ok bool) {
	t.Helper()
	until, err := t.try(t.b, held, d)
	if !time.Now().Before(valid) {
		return until, false
	}
	if err != nil {
		t.Fatalf("Park for %v by the holder: %v, want nil", d, err)
	}
	return until, true
}

// parked takes the key for a term and parks it for d. It returns false if the machine stalled.
func (t parkSteps) parked(term, d time.Duration) (held backend.Lease, until time.Time, ok bool) {
	t.Helper()
	if held, ok = t.terms.acquireShort(t.b, t.lease(term)); ok {
		until, ok = t.park(held, held.Until(), d)
	}
	return held, until, ok
}

// afterTerm runs a scenario with a key that is parked for d, and whose holder's term is over.
func (t parkSteps) afterTerm(d time.Duration, scenario func(held backend.Lease, term time.Duration) string) {
	t.Helper()
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) string {
		if _, ok := t.park(held, held.Until(), d); !ok {
			return stalled
		}
		t.outlasts(term)
		return scenario(held, term)
	})
}

// outlasts checks that a key with a park of at least longPark is still locked after a term.
func (t parkSteps) outlasts(term time.Duration) {
	t.Helper()
	until := time.Now().Add(longPark / 2)
	t.terms.letPass(term)
	t.terms.refusedUntil(until)
}

// restarted starts the term of a parked lease anew. It returns false if the machine stalled.
func (t parkSteps) restarted(r restart, held backend.Lease) (backend.Lease, bool) {
	t.Helper()
	began := time.Now()
	got, err := r.call(t.trial, held)
	switch {
	case time.Since(began) > held.TTL/2:
		return got, false
	case err != nil:
		t.Fatalf("%s by the owner of a parked key: %v, want nil", r.verb, err)
	case got.Token != held.Token:
		t.Fatalf("%s by the owner of a parked key: token %d, want %d as before", r.verb, got.Token, held.Token)
	}
	return got, true
}

// restart is a verb that starts the holder's term anew. It returns the lease with that term.
type restart struct {
	verb string
	call func(t *trial, held backend.Lease) (backend.Lease, error)
}

// isParked reports whether seen describes held, parked for longPark some minutes ago at most.
func isParked(seen backend.Inspection, held backend.Lease) bool {
	return seen.Held && seen.Parked && !seen.Revoked && !seen.Endless && (seen.Left-longPark).Abs() < 10*time.Minute &&
		seen.Token == held.Token && seen.Holder != nil && *seen.Holder == parker
}
