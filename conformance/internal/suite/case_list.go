package suite

import (
	"errors"
	"fmt"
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

func listHeld(t *trial) {
	t.operator.listsNothing("before any Acquire")
	holds := t.operator.described(":b", ":B", ":a", ":a:", "", ":10", ":9")
	t.operator.listsAll(t.key, holds)
	t.operator.listsAll(t.key+":a", holds)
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
	holds := t.operator.described(suffixes...)
	for _, s := range append(odd, "é"[:1]) {
		t.operator.listsAll(t.key+s, holds)
	}
	t.operator.listsAll("", holds)

	l, _ := backend.As[backend.Lister](raw(t.b)) // Stack.List would refuse it itself
	if _, err := l.List(t.ctx, t.key+"\x00"); !errors.As(err, new(*backend.InvalidError)) {
		t.Errorf("List of a prefix with a NUL byte: %v, want an *InvalidError", err)
	}
}

func listMany(t *trial) {
	suffixes := make([]string, 130) // more than the usual pages of 100 and 128
	for i := range suffixes {
		suffixes[i] = fmt.Sprint(":", i)
	}
	t.operator.listsAll(t.key, t.operator.described(suffixes...))
}

func listEnded(t *trial) {
	t.release(t.b, t.operator.described("")[0])
	t.operator.listsNothing("after the Release")
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) string {
		err := t.operator.describe(held)
		if !time.Now().Before(held.Until()) {
			return stalled
		}
		if err != nil {
			t.Fatalf("Describe by the holder: %v, want nil", err)
		}
		t.terms.look()
		sleepUntil(surelyOver(time.Now(), term).Add(t.late))
		t.operator.listsNothing("after the end of the term")
		return judged
	})
}

func listParked(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, _ time.Duration) string {
		t.terms.skipAhead(backend.DescribedFor + time.Minute)
		if seen := t.operator.list(t.key)[t.key]; !isParked(seen, held) {
			t.Errorf("List of a parked key: %+v by %+v, want it parked for about %v with token %d by %+v", seen, seen.Holder, longPark, held.Token, parker)
		}
		t.release(t.b, held)
		t.operator.listsNothing("after the Release")
		return judged
	})
}

func listRevoked(t *trial) {
	held := t.operator.described("")[0]
	if _, err := t.operator.revoke(held.Token); err != nil {
		t.Fatalf("Revoke of a hold that lasts: %v, want nil", err)
	}
	if seen := t.operator.list(t.key)[t.key]; !seen.Revoked && time.Now().Before(held.Until()) {
		t.Errorf("List of a revoked key: %+v, want it revoked", seen)
	}
}
