package suite

import (
	"cmp"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// fitCheck compares the harness with its backend before the cases run. It fails only where many
// cases would, and names the field to set. It leaves every other mistake to the case of its rule.
var fitCheck = check{"harness", 1, "The harness describes its backend.", 0, func(t *trial) {
	fitGrant(t)
	if !t.h.NoExpiry {
		fitExpiry(t)
	}
}}

// longestLateness is the time after the end of a term at which a lease is taken to be endless.
const longestLateness = 20 * time.Second

func fitGrant(t *trial) {
	want := t.lease(long)
	want.Key += ":held"
	got, err := t.tryAcquire(t.b, want)
	for t.unknown(err) && time.Since(want.Start) < soon { // the server may still be starting
		time.Sleep(briefly)
		got, err = t.tryAcquire(t.b, want)
	}
	if err != nil && !backend.IsDefinite(err) {
		t.eitherFailed("%s: the first Acquire fails with %.500q", checkServer, err)
	}
	if err != nil {
		return
	}
	if got.Token == 0 && !t.unfenced {
		t.eitherFailed("set Harness.Unfenced if the backend is to have no tokens: a grant has none")
	}
	if t.h.Peer != nil && peerGets(t, ":held") && time.Now().Before(got.Until()) {
		// A backend that excludes only within a process looks the same, so the cases still run.
		t.seen.Advice = checkPeer + ": it got a key that was held"
	}
}

// fitExpiry lets three leases run out. The peer keeps asking for the last, and has not seen the
// others when that one has ended.
func fitExpiry(t *trial) {
	if err := backend.ValidateTTL(t.short); err != nil {
		t.harnessFailed("set Harness.Term to a valid term: %v", err)
	}
	tryKey(t, t.b, ":unseen", t.short)
	tryKey(t, t.b, ":unseen-longer", t.short)
	over, ended := lateness(t, ":watched", t.short)
	unseenEnded := peerGets(t, ":unseen")
	switch {
	case !ended && unseenEnded: // refusals prolong a lease, which is the backend's mistake
		return
	case over > t.late+t.short && multipliesTerms(t, over, ended):
		t.seen.Advice = fmt.Sprintf("check the unit in which the backend passes a term to its store: one of %v went on %v after its end, and one of %v far less",
			t.short, over.Round(time.Millisecond), backend.MinTTL)
		return
	case !ended:
		t.eitherFailed("a lease goes on %v after its term: check the expiry that the backend stores; "+
			"set Harness.NoExpiry if it is to have none, or Harness.Late if the store is that slow", longestLateness+t.late)
	}
	if !unseenEnded && !t.h.ObservedExpiry {
		time.Sleep(soon + t.late) // a store need not end leases in their order
		if !peerGets(t, ":unseen-longer") && peerGets(t, ":unseen") {
			t.harnessFailed("set Harness.ObservedExpiry if the store is to have no clock: a lease ends only for a client that has watched it for a term")
		}
	}
	fitLateness(t, over)
}

// multipliesTerms reports whether the shortest term ends far less late than the watched one, as when
// milliseconds are taken for seconds. No field of the harness describes that.
func multipliesTerms(t *trial, watchedOver time.Duration, watchedEnded bool) bool {
	want := t.lease(backend.MinTTL)
	want.Key += ":shortest"
	if _, err := t.tryAcquire(t.b, want); err != nil { // the term may be over before the answer comes
		return false
	}
	over, ended := awaitEnd(t, ":shortest", want.TTL)
	if watchedEnded {
		return over < watchedOver/4
	}
	return ended && !peerGets(t, ":watched") // a store that sweeps now and then has ended both
}

// fitLateness tells a store that has a shortest term from one that ends every term late.
func fitLateness(t *trial, over time.Duration) {
	if over <= t.late+t.short {
		return
	}
	seen := fmt.Sprintf("a term of %v ended %v late", t.short, over.Round(time.Millisecond))
	enough := (over + t.short).Truncate(time.Second) + time.Second
	if over <= t.late+soon { // most cases allow for that
		t.seen.Advice = cmp.Or(t.seen.Advice, fmt.Sprintf("if cases about terms fail, set Harness.Late to %v: %s", enough, seen))
		return
	}
	if still, ended := lateness(t, ":longer", enough); ended && still <= t.late+t.short {
		t.harnessFailed("set Harness.Term to %v, which the store ends in time: %s", enough, seen)
	}
	t.harnessFailed("set Harness.Late to %v: %s, which is safe", enough, seen)
}

// lateness takes a key, and returns the time from the end of the term to the last request that was
// refused. A stall can only shorten that.
func lateness(t *trial, suffix string, term time.Duration) (over time.Duration, ended bool) {
	tryKey(t, t.b, suffix, term)
	return awaitEnd(t, suffix, term)
}

// awaitEnd is lateness for a key that was just taken.
func awaitEnd(t *trial, suffix string, term time.Duration) (over time.Duration, ended bool) {
	end := time.Now().Add(term)
	for over <= longestLateness+t.late {
		asked := time.Now()
		if peerGets(t, suffix) {
			return over, true
		}
		over = asked.Sub(end)
		time.Sleep(t.short / 10)
	}
	return over, false
}
