package suite

import (
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var listChecks = []check{
	{"list/held", lawOwnership, "List returns each described hold once, sorted by key and as Inspect reports it, and changes nothing.", needLister | needDescriber, listHeld},
	{"list/prefix", lawInput, "The prefix of List is plain bytes, not a pattern, and may be empty.", needLister | needDescriber, listPrefix},
	{"list/many", lawOwnership, "List returns all of many keys.", needLister | needDescriber, listMany},
	{"list/ended", lawOwnership, "List returns no hold that was released or has run out.", needLister | needDescriber | needExpiry, listEnded},
	{"list/parked", lawOwnership, "List returns a parked key, even after its holder's term.", needLister | needParker | needExpiry, listParked},
	{"list/revoked", lawOwnership, "List returns a revoked key while that is locked.", needLister | needDescriber | needRevoker | needTokens, listRevoked},
}

func listHeld(t *trial) {
	t.operator.wantNoneListed("before any Acquire")
	holds := t.operator.acquireDescribed(":b", ":B", ":a", ":a:", "", ":10", ":9")
	t.operator.wantListed(t.key, holds)
	t.operator.wantListed(t.key+":a", holds)
	for _, held := range holds {
		t.mustRenew(t.b, held)
		t.mustRelease(t.b, held)
	}
}

func listPrefix(t *trial) {
	odd := []string{"*", "?", "[a]", "%", "_", `\`, ".", "'", "{a}", "A", "\xff", "é"}
	suffixes := []string{"a", "ab", "\xff\xff"}
	for _, s := range odd {
		suffixes = append(suffixes, s+"b")
	}
	holds := t.operator.acquireDescribed(suffixes...)
	for _, s := range append(odd, "é"[:1]) {
		t.operator.wantListed(t.key+s, holds)
	}
	t.operator.wantListed("", holds)

	l, _ := backend.As[backend.Lister](unrecorded(t.b)) // bypass backend.Stack's input checks
	if _, err := l.List(t.ctx, t.key+"\x00"); !errors.As(err, new(*backend.InvalidError)) {
		t.Errorf("List of a prefix with a NUL byte: %v, want an *InvalidError", err)
	}
}

func listMany(t *trial) {
	suffixes := make([]string, 130) // more than the usual pages of 100 and 128
	for i := range suffixes {
		suffixes[i] = fmt.Sprint(":", i)
	}
	t.operator.wantListed(t.key, t.operator.acquireDescribed(suffixes...))
}

func listEnded(t *trial) {
	t.mustRelease(t.b, t.operator.acquireDescribed("")[0])
	t.operator.wantNoneListed("after the Release")
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		err := t.operator.describe(held)
		t.terms.requireBefore(held.Until())
		t.wantNil("Describe by the holder", err)
		t.terms.sleepPastExpiry(term)
		t.operator.wantNoneListed("after the end of the term")
	})
}

func listParked(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, _ time.Duration) {
		t.terms.skipAhead(backend.DescribedFor + time.Minute)
		if seen := t.operator.list(t.key)[t.key]; !isParked(seen, held) {
			t.Errorf("List of a parked key: %+v by %+v, want it parked for about %v with token %d by %+v", seen, seen.Holder, longPark, held.Token, parkingHolder)
		}
		t.mustRelease(t.b, held)
		t.operator.wantNoneListed("after the Release")
	})
}

func listRevoked(t *trial) {
	held := t.operator.acquireDescribed("")[0]
	t.wantNil("Revoke of a hold that lasts", errorOf(t.operator.revoke(held.Token)))
	if seen := t.operator.list(t.key)[t.key]; !seen.Revoked && time.Now().Before(held.Until()) {
		t.Errorf("List of a revoked key: %+v, want it revoked", seen)
	}
}
