package conformance

import (
	"cmp"
	"errors"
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

// tryKey asks for the trial's key with a suffix. After an error other than ErrHeld it ends the check.
func tryKey(t *trial, b backend.Backend, suffix string, ttl time.Duration) (got backend.Lease, granted bool) {
	want := t.lease(ttl)
	want.Key += suffix
	got, err := t.tryAcquire(b, want)
	if err != nil && !errors.Is(err, backend.ErrHeld) {
		t.notChecked("the harness could not be compared with its backend, since an Acquire failed")
	}
	return got, err == nil
}

// peerGets reports whether the peer gets the trial's key with a suffix, and releases it if so.
func peerGets(t *trial, suffix string) bool {
	got, granted := tryKey(t, t.peer, suffix, long)
	if granted {
		_ = t.tryRelease(t.peer, got) // the cases of Release judge that
	}
	return granted
}

func fitGrant(t *trial) {
	got, granted := tryKey(t, t.b, ":held", long)
	if !granted {
		return
	}
	if got.Token == 0 && !t.unfenced {
		t.harnessFailed("set Harness.Unfenced if the backend is to have no tokens: a grant has none")
	}
	if t.h.Peer != nil && peerGets(t, ":held") && time.Now().Before(got.Until()) {
		// A backend that excludes only within a process looks the same, so the cases still run.
		t.seen.advice = "check that Harness.Peer returns a client of the same store: it got a key that was held"
	}
}

// fitExpiry lets three leases run out. The peer keeps asking for the last, and has not seen the
// others when that one has ended.
func fitExpiry(t *trial) {
	tryKey(t, t.b, ":unseen", t.short)
	tryKey(t, t.b, ":unseen-longer", t.short)
	over, ended := lateness(t, ":watched", t.short)
	unseenEnded := peerGets(t, ":unseen")
	if !ended {
		if !unseenEnded { // otherwise refusals prolong a lease, which is the backend's mistake
			t.harnessFailed("set Harness.NoExpiry if leases are to end by Release alone, or else Harness.Late: one goes on %v after its term", longestLateness+t.late)
		}
		return
	}
	if !unseenEnded && !t.h.ObservedExpiry {
		time.Sleep(soon + t.late) // a store need not end leases in their order
		if !peerGets(t, ":unseen-longer") && peerGets(t, ":unseen") {
			t.harnessFailed("set Harness.ObservedExpiry if the store is to have no clock: a lease ends only for a client that has watched it for a term")
		}
	}
	fitLateness(t, over)
}

// fitLateness tells a store that has a shortest term from one that ends every term late.
func fitLateness(t *trial, over time.Duration) {
	if over <= t.late+t.short {
		return
	}
	seen := fmt.Sprintf("a term of %v ended %v late", t.short, over.Round(time.Millisecond))
	enough := (over + t.short).Truncate(time.Second) + time.Second
	if over <= t.late+soon { // most cases allow for that
		t.seen.advice = cmp.Or(t.seen.advice, fmt.Sprintf("if cases about terms fail, set Harness.Late to %v: %s", enough, seen))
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
