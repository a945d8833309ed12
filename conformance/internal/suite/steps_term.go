package suite

import (
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// termSteps are the test helpers that check that leases last for their TTL and then expire.
type termSteps struct{ *trial }

// These are the usual reasons why a timed scenario is inconclusive.
const (
	machineStalled = "the machine stalled"
	keyFreedLate   = "the key is still held after the end of the term"
	clientGaveUp   = "the client gives up a call that takes half of the term"
)

// lateExpiryAdvice is the hint for a server that frees keys late, which the contract allows.
const lateExpiryAdvice = "it is safe to free a key late: then Harness.Late has to say by how much"

// runTimed runs a scenario in which a lease expires. If the scenario is inconclusive, runTimed
// repeats it with twice the TTL, and tolerates an expiry that is late by up to the previous TTL.
func (t termSteps) runTimed(scenario func(term time.Duration)) {
	t.Helper()
	if t.virtual {
		sleepUntilFraction(lateInSecond) // synctest starts on a whole second, hiding rounding bugs
	}
	key := t.key
	t.slack = t.h.expectedLate() - t.h.Late
	var missed string
	for term := t.shortTTL; term == t.shortTTL || term < t.longTTL; term *= 2 {
		t.key = key + term.String()
		if missed = t.tryScenario(scenario, term); missed == "" {
			return
		}
		judgeHistory(t.trial)
		t.Logf("with a term of %v: %s", term, missed)
		if missed == keyFreedLate {
			t.seen.Advice = "raise Harness.Late: a key was still held after the end of its term, so a case was repeated"
		}
		t.slack = max(t.slack, term)
	}
	if missed == clientGaveUp || missed == machineStalled && t.stall() >= stall.MinorStall {
		t.notChecked(missed)
	}
	if missed == machineStalled {
		t.harnessFailed("with every term up to %v, the calls took too much of it: set Harness.Term to a longer one", t.slack)
	}
	t.timingFatalf("%s, with every term up to %v (%s)", missed, t.slack, lateExpiryAdvice)
}

// tryScenario returns why the scenario was inconclusive, or "". If the scenario ends the case in
// another way, tryScenario ends the calling goroutine.
func (t termSteps) tryScenario(scenario func(term time.Duration), term time.Duration) (missed string) {
	finished := false
	var wg sync.WaitGroup
	wg.Go(func() {
		scenario(term)
		finished = true
	})
	wg.Wait()
	missed, t.inconclusiveReason = t.inconclusiveReason, ""
	if !finished && missed == "" {
		runtime.Goexit()
	}
	return missed
}

// inconclusive ends a scenario that runTimed should repeat. Outside of one, it skips the case.
func (t termSteps) inconclusive(why string) {
	t.inconclusiveReason = why
	runtime.Goexit()
}

// requireBefore makes the scenario inconclusive if end has come.
func (t termSteps) requireBefore(end time.Time) {
	if !time.Now().Before(end) {
		t.inconclusive(machineStalled)
	}
}

// requireHalfLeft makes the scenario inconclusive if more than half of the term of l is over. That
// leaves too little time for a check, and a backend may refuse such a lease.
func (t termSteps) requireHalfLeft(l backend.Lease) {
	if time.Since(l.Start) > l.TTL/2 {
		t.inconclusive(machineStalled)
	}
}

// wantTermBegun judges the error of a call that begins the term of l. If the call was slow, only
// a wrong answer within that term counts.
func (t termSteps) wantTermBegun(what string, l backend.Lease, err error) {
	t.Helper()
	refused := errors.Is(err, backend.ErrHeld) && !errors.Is(err, backend.ErrSplit) && t.history.RefusedWithoutRival()
	if refused || errors.Is(err, backend.ErrLost) {
		t.requireBefore(l.Until())
	} else if err != nil {
		t.requireHalfLeft(l)
	}
	t.wantGranted(what, err)
}

// withShortLease runs scenario through runTimed, passing it a short lease acquired through t.b.
func (t termSteps) withShortLease(scenario func(held backend.Lease, term time.Duration)) {
	t.Helper()
	t.runTimed(func(term time.Duration) { scenario(t.acquireShort(t.newLease(term)), term) })
}

// withLapsedLease runs a timed scenario that begins with a lease whose term is over.
func (t termSteps) withLapsedLease(scenario func(lapsed backend.Lease)) {
	t.Helper()
	t.runTimed(func(term time.Duration) { scenario(t.acquireAndLapse(term)) })
}

// renewInTime renews held. An answer after its previous validity is inconclusive.
func (t termSteps) renewInTime(held *backend.Lease) {
	t.Helper()
	until := held.Until()
	held.Start = time.Now()
	err := t.tryRenew(t.b, *held)
	t.requireBefore(until)
	if err != nil {
		t.failNow(proofIfAnswered(err), "Renew %v before the end of validity: %v, want nil", time.Until(until), err)
	}
}

// wantExpired expects ErrLost from a call on an expired lease. A success is inconclusive, since a
// server may occasionally expire a lease late.
func (t termSteps) wantExpired(what string, call func() error) {
	t.Helper()
	err := t.retryUnknown(call)
	if err == nil {
		t.inconclusive(what + " after the end of the term: nil, want ErrLost")
	}
	t.wantError(what+" after the end of the term", err, backend.ErrLost)
}

// acquireShort acquires a lease that is meant to expire during the scenario.
func (t termSteps) acquireShort(want backend.Lease) backend.Lease {
	t.Helper()
	got, err := t.tryAcquire(t.b, want)
	t.wantTermBegun("Acquire of a key that nobody else holds", want, err)
	t.requireHalfLeft(want)
	return got
}

// acquireAndLapse acquires the key, and sleeps until the lease has expired.
func (t termSteps) acquireAndLapse(term time.Duration) backend.Lease {
	t.Helper()
	held := t.acquireShort(t.newLease(term))
	if !t.showLeaseToClients() {
		t.inconclusive(machineStalled)
	}
	sleepUntil(latestTermEnd(time.Now(), term).Add(t.h.Late + t.slack))
	return held
}

// sleepPastExpiry sleeps until a current lease with the given TTL has expired for both clients.
func (t termSteps) sleepPastExpiry(term time.Duration) {
	t.showLeaseToClients()
	sleepUntil(latestTermEnd(time.Now(), term).Add(t.h.Late))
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
	return promptCallLimit + max(t.shortTTL, 2*t.slack) + t.h.Late
}

// wantLockedUntil checks that the peer is refused until end. Too few refusals are inconclusive.
func (t termSteps) wantLockedUntil(end time.Time, term time.Duration) {
	t.Helper()
	if t.countRefusals(end, term) < 3 {
		t.inconclusive(machineStalled)
	}
}

// countRefusals checks, twenty times per term, that the peer is refused until end.
func (t termSteps) countRefusals(end time.Time, term time.Duration) (n int) {
	t.Helper()
	for ; t.isRefusedBefore(end); n++ {
		time.Sleep(term / 20)
	}
	return n
}

// lateInSecond is an offset within a second at which truncating to seconds loses nearly a second.
const lateInSecond = 950 * time.Millisecond

// sleepUntilFraction sleeps until the sub-second part of the wall clock equals fraction.
func sleepUntilFraction(fraction time.Duration) {
	time.Sleep((fraction - time.Duration(time.Now().Nanosecond()) + time.Second) % time.Second)
}

// skipAhead sleeps for d and restarts the time-out if time is virtual, and reports whether it did.
func (t termSteps) skipAhead(d time.Duration) bool {
	if t.virtual {
		t.cancel()
		time.Sleep(d)
		t.startTimeout()
	}
	return t.virtual
}

// acquireLapsed acquires a key whose last lease should have expired. ErrHeld is inconclusive.
func (t termSteps) acquireLapsed(b backend.Backend) backend.Lease {
	t.Helper()
	got, err := t.tryAcquire(b, t.newLease(longTTL))
	if errors.Is(err, backend.ErrHeld) {
		t.inconclusive(keyFreedLate)
	}
	t.wantGranted("Acquire after the end of the term", err)
	return got
}

// latestTermEnd returns when a term has certainly ended, given the time of its grant's answer. The
// server may have started the term as late as that.
func latestTermEnd(answered time.Time, term time.Duration) time.Time {
	return answered.Add(term + backend.Drift(term) + 10*time.Millisecond)
}

func sleepUntil(at time.Time) { time.Sleep(time.Until(at)) }

// wantRefusedBefore checks once that the peer is refused. An answer after end is inconclusive.
func (t termSteps) wantRefusedBefore(end time.Time) {
	t.Helper()
	if !t.isRefusedBefore(end) {
		t.inconclusive(machineStalled)
	}
}

// isRefusedBefore checks that the peer is refused, or returns false if the answer came after end.
func (t termSteps) isRefusedBefore(end time.Time) bool {
	t.Helper()
	got, err := t.tryAcquire(t.peer, t.newLease(longTTL))
	left := time.Until(end)
	switch {
	case err == nil && left > 0:
		t.provenFatalf("another was granted the key (token %d) %v before the end of the holder's term", got.Token, left)
	case err == nil:
		t.mustRelease(t.peer, got)
	case left > 0:
		t.wantError("Acquire of a key that another holds", err, backend.ErrHeld)
	}
	return left > 0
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
		case err == nil && over > promptCallLimit+t.h.Late:
			t.timingFatalf("a term of %v ended %v after its end (%s)", term, over, lateExpiryAdvice)
		case err == nil:
			t.mustRelease(t.peer, got)
			return got
		case !errors.Is(err, backend.ErrHeld):
			t.Fatalf("Acquire: %v, want a grant or ErrHeld", err)
		case over > wakeUpTimeout+t.h.Late:
			t.sawEndlessLease = !t.excused(stall.Timing, nil)
			t.timingFatalf("a term of %v still goes on %v after its end, though nobody renews it", term, over)
		}
		time.Sleep(term / 10)
	}
}
