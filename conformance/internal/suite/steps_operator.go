package suite

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// operatorSteps are the test helpers for Describe, Inspect, List and Revoke.
type operatorSteps struct{ *trial }

// inspect calls Inspect through the peer, not the holder's client.
func (t operatorSteps) inspect() backend.Inspection {
	t.Helper()
	seen, err := t.tryInspect(t.peer)
	t.wantNil("Inspect", err)
	return seen
}

func (t operatorSteps) tryInspect(b backend.Backend) (backend.Inspection, error) {
	return retryForResult(t.trial, func() (backend.Inspection, error) { return stackOf(b).Inspect(t.ctx, t.key) })
}

// wantWaiters polls Inspect until Waiting equals want, or is -1 for unknown.
func (t operatorSteps) wantWaiters(want int, when string) {
	t.Helper()
	for deadline := time.Now().Add(wakeUpTimeout); ; time.Sleep(10 * time.Millisecond) {
		got := t.inspect().Waiting
		if got == want || got == -1 {
			return
		}
		if time.Now().After(deadline) {
			t.timingFatalf("Inspect %s: Waiting is %d, want %d, or -1 if that is not known", when, got, want)
		}
	}
}

// list calls List through the peer, and checks the result as byKey does.
func (t operatorSteps) list(prefix string) map[string]backend.Inspection {
	t.Helper()
	all, err := t.tryList(prefix)
	return t.byKey(prefix, all, err)
}

func (t operatorSteps) tryList(prefix string) ([]backend.Listing, error) {
	return retryForResult(t.trial, func() ([]backend.Listing, error) { return stackOf(t.peer).List(t.ctx, prefix) })
}

// byKey checks the prefix, order and uniqueness of List's keys, and returns the result as a map.
func (t operatorSteps) byKey(prefix string, all []backend.Listing, err error) map[string]backend.Inspection {
	t.Helper()
	t.wantNil(fmt.Sprintf("List of %q", prefix), err)
	byKey := make(map[string]backend.Inspection)
	for i, l := range all {
		if !strings.HasPrefix(l.Key, prefix) {
			t.Fatalf("List of %q returns %q, which does not begin with it", prefix, l.Key)
		}
		if i > 0 && all[i-1].Key >= l.Key {
			t.Fatalf("List returns %q before %q, want each key once, sorted by its bytes", all[i-1].Key, l.Key)
		}
		byKey[l.Key] = l.Inspection
	}
	return byKey
}

// describe calls Describe with the key as the label, so that a description identifies its lease.
func (t operatorSteps) describe(held backend.Lease) error {
	return t.retryUnknown(func() error { return stackOf(t.b).Describe(t.ctx, held, holderOf(held)) })
}

// acquireDescribed acquires t.key+suffix for each suffix, and calls Describe on each lease.
func (t operatorSteps) acquireDescribed(suffixes ...string) (all []backend.Lease) {
	t.Helper()
	for _, suffix := range suffixes {
		held := t.mustAcquire(t.b, t.newLeaseOf(t.key+suffix, longTTL))
		wantNilWhileValid(t.trial, "Describe", held, t.describe(held))
		all = append(all, held)
	}
	return all
}

// wantListed checks that List returns each of the holds whose key begins with prefix.
func (t operatorSteps) wantListed(prefix string, holds []backend.Lease) {
	t.Helper()
	got := t.list(prefix)
	for _, held := range holds {
		seen, ok := got[held.Key]
		switch {
		case !strings.HasPrefix(held.Key, prefix):
		case !time.Now().Before(held.Until()):
			t.notChecked("a lease ran out before List returned")
		case !ok:
			t.Fatalf("List of %q returns %d keys, but not %q, which is held and described", prefix, len(got), held.Key)
		case !seen.Held || seen.Revoked || seen.Parked || seen.Left <= 0 || seen.Token != held.Token || seen.Holder == nil || *seen.Holder != holderOf(held):
			t.Fatalf("List of %q: %+v by %+v, want it held with token %d by %+v", held.Key, seen, seen.Holder, held.Token, holderOf(held))
		}
	}
}

// wantNoneListed checks that List soon stops returning keys with the prefix t.key.
func (t operatorSteps) wantNoneListed(when string) {
	t.Helper()
	for deadline := time.Now().Add(promptCallLimit); ; time.Sleep(10 * time.Millisecond) {
		began, got := time.Now(), t.list(t.key)
		if len(got) == 0 {
			return
		}
		if began.After(deadline) {
			t.timingFatalf("List %s: %q, want no key", when, slices.Sorted(maps.Keys(got)))
		}
	}
}

// revoke revokes the hold with the given token through the peer.
func (t operatorSteps) revoke(token backend.Token) (left time.Duration, err error) {
	return retryForResult(t.trial, func() (time.Duration, error) { return stackOf(t.peer).Revoke(t.ctx, t.key, token) })
}

func holderOf(held backend.Lease) backend.Holder {
	return backend.Holder{Host: "host", Label: fmt.Sprintf("%+q", held.Key)}
}

// revokeWithinTerm checks that the key of a revoked lease stays locked until its term ends.
func (t operatorSteps) revokeWithinTerm(held backend.Lease, term time.Duration) {
	left, err := t.revoke(held.Token)
	relies := time.Until(held.Until())
	t.terms.requireBefore(held.Until())
	t.wantNil("Revoke of a hold that lasts", err)
	if left < relies {
		t.Errorf("Revoke says that the term ends in %v, but the holder may rely on it for %v", left, relies)
	}
	t.terms.wantLockedUntil(held.Until(), term)
	t.terms.wantExpiry(term)
}
