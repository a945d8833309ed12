package conformance

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var listChecks = []check{
	{"list/held", 3, "List returns each described hold once, sorted by key and as Inspect reports it, and changes nothing.", listing | describing, listHeld},
	{"list/prefix", 15, "The prefix of List is plain bytes, not a pattern, and may be empty.", listing | describing, listPrefix},
	{"list/many", 3, "List returns all of many keys.", listing | describing, listMany},
	{"list/ended", 3, "List returns no hold that was released or has run out.", listing | describing | expiry, listEnded},
	{"list/parked", 3, "List returns a parked key, even after its holder's term.", listing | parking | expiry, listParked},
	{"list/revoked", 3, "List returns a revoked key while that is locked.", listing | describing | revoking | fencing, listRevoked},
}

// lists reports whether the backend offers List.
func (t *trial) lists() bool {
	_, err := backend.Resolve(raw(t.b)).List(t.ctx, t.key)
	return !errors.Is(err, errors.ErrUnsupported)
}

// list asks another client than the holder's, and checks what is true of every result.
func (t *trial) list(prefix string) map[string]backend.Inspection {
	t.Helper()
	var all []backend.Listing
	err := t.persist(func() (err error) {
		all, err = backend.Resolve(raw(t.peer)).List(t.ctx, prefix)
		return err
	})
	if err != nil {
		t.Fatalf("List of %q: %v, want nil", prefix, err)
	}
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

// describe describes a hold with its key as the label, so that a result shows whose it is.
func (t *trial) describe(held backend.Lease) error {
	return t.persist(func() error { return backend.Resolve(raw(t.b)).Describe(t.ctx, held, holderOf(held)) })
}

func holderOf(held backend.Lease) backend.Holder {
	return backend.Holder{Host: "host", Label: fmt.Sprintf("%+q", held.Key)}
}

// described takes and describes the keys that are the trial's key with each suffix.
func (t *trial) described(suffixes ...string) (all []backend.Lease) {
	t.Helper()
	for _, suffix := range suffixes {
		want := t.lease(long)
		want.Key += suffix
		held := t.acquire(t.b, want)
		if err := t.describe(held); err != nil {
			t.Fatalf("Describe by the holder: %v, want nil", err)
		}
		all = append(all, held)
	}
	return all
}

// listsAll checks that List returns those of the described holds that begin with prefix.
func (t *trial) listsAll(prefix string, holds []backend.Lease) {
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

// listsNothing checks that List soon returns no key that begins with the trial's.
func (t *trial) listsNothing(when string) {
	t.Helper()
	for deadline := time.Now().Add(soon); ; time.Sleep(10 * time.Millisecond) {
		began, got := time.Now(), t.list(t.key)
		if len(got) == 0 {
			return
		}
		if began.After(deadline) {
			t.Fatalf("List %s: %q, want no key", when, slices.Sorted(maps.Keys(got)))
		}
	}
}

func listHeld(t *trial) {
	t.listsNothing("before any Acquire")
	holds := t.described(":b", ":B", ":a", ":a:", "", ":10", ":9")
	t.listsAll(t.key, holds)
	t.listsAll(t.key+":a", holds)
	for _, held := range holds {
		t.renew(t.b, held)
		t.release(t.b, held)
	}
}

func listPrefix(t *trial) {
	odd := []string{"*", "?", "[a]", "%", "_", `\`, ".", "'", "{a}", "A", "\xff", "é"}
	suffixes := []string{"a", "ab", "\xff\xff"}
	for _, s := range odd {
		suffixes = append(suffixes, s+"b")
	}
	holds := t.described(suffixes...)
	for _, s := range append(odd, "é"[:1]) {
		t.listsAll(t.key+s, holds)
	}
	t.listsAll("", holds)

	l, _ := backend.As[backend.Lister](raw(t.b)) // Stack.List would refuse it itself
	var invalid *backend.InvalidError
	if _, err := l.List(t.ctx, t.key+"\x00"); !errors.As(err, &invalid) {
		t.Errorf("List of a prefix with a NUL byte: %v, want an *InvalidError", err)
	}
}

func listMany(t *trial) {
	suffixes := make([]string, 130) // more than the usual pages of 100 and 128
	for i := range suffixes {
		suffixes[i] = fmt.Sprint(":", i)
	}
	t.listsAll(t.key, t.described(suffixes...))
}

func listEnded(t *trial) {
	t.release(t.b, t.described("")[0])
	t.listsNothing("after the Release")
	t.timed(func(term time.Duration) string {
		held, ok := t.acquireShort(t.b, t.lease(term))
		if !ok {
			return stalled
		}
		err := t.describe(held)
		if !time.Now().Before(held.Until()) {
			return stalled
		}
		if err != nil {
			t.Fatalf("Describe by the holder: %v, want nil", err)
		}
		t.look()
		sleepUntil(surelyOver(time.Now(), term).Add(t.late))
		t.listsNothing("after the end of the term")
		return judged
	})
}

func listParked(t *trial) {
	t.afterTerm(longPark, func(held backend.Lease, _ time.Duration) string {
		t.skipAhead(backend.DescribedFor + time.Minute)
		if seen := t.list(t.key)[t.key]; !isParked(seen, held) {
			t.Errorf("List of a parked key: %+v by %+v, want it parked for about %v with token %d by %+v", seen, seen.Holder, longPark, held.Token, parker)
		}
		t.release(t.b, held)
		t.listsNothing("after the Release")
		return judged
	})
}

func listRevoked(t *trial) {
	held := t.described("")[0]
	if _, err := t.revoke(held.Token); err != nil {
		t.Fatalf("Revoke of a hold that lasts: %v, want nil", err)
	}
	if seen := t.list(t.key)[t.key]; !seen.Revoked && time.Now().Before(held.Until()) {
		t.Errorf("List of a revoked key: %+v, want it revoked", seen)
	}
}
