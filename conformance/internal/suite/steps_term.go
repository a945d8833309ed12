package suite

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// termSteps are the test helpers that check that leases last for their TTL and then expire.
type termSteps struct{ *trial }

// A timed scenario returns scenarioConclusive, or the reason why it was inconclusive.
const (
	scenarioConclusive = ""
	machineStalled     = "the machine stalled"
	keyFreedLate       = "the key is still held after the end of the term"
	clientGaveUp       = "the client gives up a call that takes half of the term"
)

// lateExpiryAdvice is the hint for a server that frees keys late, which the contract allows.
const lateExpiryAdvice = "it is safe to free a key late: then Harness.Late has to say by how much"

// runTimed runs a scenario in which a lease expires. A scenario that was inconclusive because of
// timing returns the reason. runTimed then retries with twice the TTL, and tolerates an expiry that
// is late by up to the previous TTL.
func (t termSteps) runTimed(scenario func(term time.Duration) string) {
	t.Helper()
	if t.virtual {
		sleepUntilFraction(lateInSecond) // synctest starts on a whole second, hiding rounding bugs
	}
	key := t.key
	t.slack = 0
	var missed string
	for term := t.shortTTL; term == t.shortTTL || term < t.longTTL; term *= 2 {
		t.key = key + term.String()
		if missed = scenario(term); missed == scenarioConclusive {
			return
		}
		judgeHistory(t.trial)
		t.Logf("with a term of %v: %s", term, missed)
		t.slack = term
	}
	if missed == clientGaveUp || missed == machineStalled && t.stall() >= stall.MinorStall {
		t.notChecked(missed)
	}
	if missed == machineStalled {
		t.harnessFailed("with every term up to %v, the calls took too much of it: set Harness.Term to a longer one", t.slack)
	}
	t.timingFatalf("%s, with every term up to %v (%s)", missed, t.slack, lateExpiryAdvice)
}

// withShortLease runs scenario through runTimed, passing it a short lease acquired through t.b.
func (t termSteps) withShortLease(scenario func(held backend.Lease, term time.Duration) string) {
	t.Helper()
	t.runTimed(func(term time.Duration) string {
		if held, ok := t.acquireShort(t.b, t.newLease(term)); ok {
			return scenario(held, term)
		}
		return machineStalled
	})
}

// withLapsedLease runs a timed scenario that begins with a lease whose term is over.
func (t termSteps) withLapsedLease(scenario func(lapsed backend.Lease) string) {
	t.Helper()
	t.runTimed(func(term time.Duration) string {
		if held, ok := t.acquireAndLapse(term); ok {
			return scenario(held)
		}
		return machineStalled
	})
}

// renewInTime renews held, and reports whether the answer came within its previous validity.
func (t termSteps) renewInTime(held *backend.Lease) bool {
	t.Helper()
	until := held.Until()
	held.Start = time.Now()
	err := t.tryRenew(t.b, *held)
	left := time.Until(until)
	if left > 0 && err != nil {
		t.Fatalf("Renew %v before the end of validity: %v, want nil", left, err)
	}
	return left > 0
}

// wantExpired expects ErrLost from a call on an expired lease. If the call succeeds, it returns a
// reason to retry the scenario, since a server may occasionally expire a lease late.
func (t termSteps) wantExpired(what string, call func() error) string {
	t.Helper()
	err := t.retryUnknown(call)
	if err == nil {
		return what + " after the end of the term: nil, want ErrLost"
	}
	t.wantError(what+" after the end of the term", err, backend.ErrLost)
	return scenarioConclusive
}

// acquireShort acquires a lease that is meant to expire during the case. It returns false if the
// call used up more than half of the TTL, which leaves too little time for a check.
func (t termSteps) acquireShort(b backend.Backend, want backend.Lease) (backend.Lease, bool) {
	t.Helper()
	got, err := t.tryAcquire(b, want)
	if time.Since(want.Start) > want.TTL/2 {
		return got, false
	}
	t.wantGranted("Acquire of a key that nobody else holds", err)
	return got, true
}

// acquireAndLapse acquires the key, and sleeps until the lease has expired.
func (t termSteps) acquireAndLapse(term time.Duration) (backend.Lease, bool) {
	t.Helper()
	held, ok := t.acquireShort(t.b, t.newLease(term))
	if ok = ok && t.showLeaseToClients(); ok {
		sleepUntil(latestTermEnd(time.Now(), term).Add(t.allowedLate + t.slack))
	}
	return held, ok
}

// sleepPastExpiry sleeps until a current lease with the given TTL has expired for both clients.
func (t termSteps) sleepPastExpiry(term time.Duration) {
	t.showLeaseToClients()
	sleepUntil(latestTermEnd(time.Now(), term).Add(t.allowedLate))
}

// showLeaseToClients lets clients with ObservedExpiry see the lease that holds the key, so that
// they begin to count its term. It returns false if the lease had expired already.
func (t termSteps) showLeaseToClients() bool { return t.showLeaseTo(t.peer) && t.showLeaseTo(t.b) }

func (t termSteps) showLeaseTo(b backend.Backend) bool {
	if !t.h.ObservedExpiry {
		return true
	}
	got, err := t.tryAcquire(b, t.newLease(longTTL))
	if err == nil {
		t.mustRelease(b, got)
	}
	return err != nil
}

// takeoverLimit is the time allowed, from a client's first try, to get a key whose lease expired.
func (t termSteps) takeoverLimit() time.Duration {
	if !t.h.ObservedExpiry {
		return promptCallLimit
	}
	return promptCallLimit + max(t.shortTTL, 2*t.slack) + t.allowedLate
}

// wantLockedUntil checks, twenty times per term, that the peer is refused until end.
func (t termSteps) wantLockedUntil(end time.Time, term time.Duration) string {
	t.Helper()
	refusals := 0
	for t.wantRefusedBefore(end) == scenarioConclusive {
		refusals++
		time.Sleep(term / 20)
	}
	if refusals < 3 {
		return machineStalled
	}
	return scenarioConclusive
}

// lateInSecond is an offset within a second at which truncating to seconds loses nearly a second.
const lateInSecond = 950 * time.Millisecond

// sleepUntilFraction sleeps until the sub-second part of the wall clock equals fraction.
func sleepUntilFraction(fraction time.Duration) {
	time.Sleep((fraction - time.Duration(time.Now().Nanosecond()) + time.Second) % time.Second)
}

// skipAhead sleeps for d if time is virtual, and reports whether it did.
func (t termSteps) skipAhead(d time.Duration) bool {
	if t.virtual {
		t.cancel()
		time.Sleep(d)
		t.startTimeout()
	}
	return t.virtual
}

// acquireLapsed acquires a key whose last lease should have expired. It returns false on ErrHeld.
func (t termSteps) acquireLapsed(b backend.Backend) (backend.Lease, bool) {
	t.Helper()
	got, err := t.tryAcquire(b, t.newLease(longTTL))
	if err != nil && !errors.Is(err, backend.ErrHeld) {
		t.Fatalf("Acquire after the end of the term: %v, want a grant", err)
	}
	return got, err == nil
}

// latestTermEnd returns when a term has certainly ended, given the time of its grant's answer. The
// server may have started the term as late as that.
func latestTermEnd(answered time.Time, term time.Duration) time.Time {
	return answered.Add(term + backend.Drift(term) + 10*time.Millisecond)
}

func sleepUntil(at time.Time) { time.Sleep(time.Until(at)) }

// wantRefusedBefore checks once that the peer is refused. An answer after end is inconclusive.
func (t termSteps) wantRefusedBefore(end time.Time) string {
	t.Helper()
	got, err := t.tryAcquire(t.peer, t.newLease(longTTL))
	switch {
	case !time.Now().Before(end):
		if err == nil {
			t.mustRelease(t.peer, got)
		}
		return machineStalled
	case err == nil:
		t.provenFatalf("another was granted the key (token %d) %v before the end of the holder's term", got.Token, time.Until(end))
	case !errors.Is(err, backend.ErrHeld):
		t.Fatalf("Acquire of a key that another holds: %v, want ErrHeld", err)
	}
	return scenarioConclusive
}

// wantExpiry checks that the current lease expires if nobody renews it, however often the peer asks
// for the key. If the expiry is late, wantExpiry keeps waiting, to report how late. It returns the
// lease that the peer then got, already released.
func (t termSteps) wantExpiry(term time.Duration) (next backend.Lease) {
	t.Helper()
	answered := time.Now()
	for {
		began := time.Now()
		got, err := t.tryAcquire(t.peer, t.newLease(longTTL))
		over := (began.Sub(answered) - term).Round(time.Millisecond)
		switch {
		case err == nil && over > promptCallLimit+t.allowedLate:
			t.timingFatalf("a term of %v ended %v after its end (%s)", term, over, lateExpiryAdvice)
		case err == nil:
			t.mustRelease(t.peer, got)
			return got
		case !errors.Is(err, backend.ErrHeld):
			t.Fatalf("Acquire: %v, want a grant or ErrHeld", err)
		case over > wakeUpTimeout+t.allowedLate:
			t.sawEndlessLease = !t.excused(stall.Timing, nil)
			t.timingFatalf("a term of %v still goes on %v after its end, though nobody renews it", term, over)
		}
		time.Sleep(term / 10)
	}
}
