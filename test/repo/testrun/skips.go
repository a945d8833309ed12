package main

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

// skipKind is the category under which the summary lists a skipped test. The constants are in the
// order in which the summary prints them.
type skipKind int

const (
	needsMakeFull     skipKind = iota // skipped by effort.Full
	needsMakeLong                     // skipped by effort.Long
	needsFaultHarness                 // a conformance case that no harness of this run supports
	ranElsewhere                      // a conformance case that only some harnesses support
	nothingToCheck                    // such as a case for a call that the backend does not offer
	uncheckedHere                     // the test should have run, but this machine or run prevented it
)

// skipGroup is a skipped test, or a case of the conformance suite together with all the runs that
// skipped it.
type skipGroup struct {
	name  string
	kind  skipKind
	why   string
	skips int
}

// needsHarnessPrefix starts the message of a conformance case that is skipped because a required
// field of the Harness is not set.
const needsHarnessPrefix = notCheckedPrefix + ": set "

// classifySkip returns the category of a skip message, or uncheckedHere for an unknown message.
// ofSuite is true if the conformance suite skipped a case because the harness or its backend lacks
// a feature.
func classifySkip(why string) (kind skipKind, ofSuite bool) {
	begins := func(prefix string) bool { return strings.HasPrefix(why, prefix) }
	switch {
	case begins(effort.LeftToFull):
		return needsMakeFull, false
	case begins(effort.LeftToLong):
		return needsMakeLong, false
	case begins(needsHarnessPrefix):
		return needsFaultHarness, true
	case begins("not applicable"), begins("not offered"):
		return nothingToCheck, true
	case begins("nothing to check"), begins("not a test"):
		return nothingToCheck, false
	}
	return uncheckedHere, false
}

// caseID returns the last two parts of the test's name, or "" if the name has fewer than three
// parts. For a conformance case, the result is the case's ID, which is the same in every run of the
// suite.
func (id testID) caseID() string {
	parts := strings.Split(id.name, "/")
	if len(parts) < 3 {
		return ""
	}
	return strings.Join(parts[len(parts)-2:], "/")
}

// skipGroups returns what was skipped, sorted by kind and name. Each conformance case appears once.
// If its runs had different kinds of reasons, it gets the kind that sorts first.
func (r *report) skipGroups() []skipGroup {
	byName := make(map[string]skipGroup)
	for _, why := range slices.Sorted(maps.Keys(r.skipped)) {
		for _, id := range r.skipped[why] {
			next := r.skipGroupOf(id, why)
			g, seen := byName[next.name]
			if !seen || next.kind < g.kind {
				next.skips = g.skips
				g = next
			}
			g.skips++
			byName[g.name] = g
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b skipGroup) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	})
}

func (r *report) skipGroupOf(id testID, why string) skipGroup {
	kind, ofSuite := classifySkip(why)
	if !ofSuite || id.caseID() == "" {
		return skipGroup{name: id.pkg + " " + id.name, kind: kind, why: why}
	}
	if kind == needsFaultHarness && r.passedCases[id.caseID()] {
		kind = ranElsewhere
	}
	return skipGroup{name: id.caseID(), kind: kind, why: why}
}

// summarySections holds the summary's headings, and the text that follows the count for each kind
// of skip. printUnchecked handles uncheckedHere separately.
var summarySections = []struct {
	heading string
	lines   map[skipKind]string
}{
	{"Left to other targets:", map[skipKind]string{
		needsMakeFull:     "for make full",
		needsMakeLong:     "for make long",
		needsFaultHarness: "of the suite's cases, for its runs under faults in make full and make long",
	}},
	{"Not for every backend:", map[skipKind]string{
		ranElsewhere:   "of the suite's cases, which passed where the harness has the means for them",
		nothingToCheck: "with nothing to check, such as a call that a backend does not offer",
	}},
}

// summarizeSkips prints how many tests and cases were skipped for each kind of reason, and what
// could not be checked here. If listAll is set, it also names each of them.
func (r *report) summarizeSkips(listAll bool) {
	gaps := r.skipGroups()
	byKind := make(map[skipKind][]skipGroup)
	for _, g := range gaps {
		byKind[g.kind] = append(byKind[g.kind], g)
	}

	for _, section := range summarySections {
		kinds := slices.Sorted(maps.Keys(section.lines))
		kinds = slices.DeleteFunc(kinds, func(k skipKind) bool { return len(byKind[k]) == 0 })
		if len(kinds) > 0 {
			r.printf("%s\n", section.heading)
		}
		for _, kind := range kinds {
			r.printSkipGroups(byKind[kind], section.lines[kind], listAll)
		}
	}
	r.printUnchecked(byKind[uncheckedHere], listAll)

	if len(gaps) > 0 && !listAll {
		r.printf("SKIPS=1 names each of these, with its reason.\n")
	}
}

// printUnchecked prints the tests that could not run on this machine, grouped by reason, since the
// user may be able to fix the cause.
func (r *report) printUnchecked(gaps []skipGroup, listAll bool) {
	if len(gaps) == 0 {
		return
	}
	byReason := make(map[string][]skipGroup)
	for _, g := range gaps {
		byReason[g.why] = append(byReason[g.why], g)
	}
	r.printf("Could not be checked here:\n")
	for _, why := range slices.Sorted(maps.Keys(byReason)) {
		r.printSkipGroups(byReason[why], "× "+strings.TrimPrefix(why, notCheckedPrefix+": "), listAll)
	}
}

// printSkipGroups prints the number of groups followed by text, and the total number of skips if
// that is larger.
func (r *report) printSkipGroups(gaps []skipGroup, text string, listAll bool) {
	skips := 0
	for _, g := range gaps {
		skips += g.skips
	}
	r.printf("%6d %s", len(gaps), text)
	if skips > len(gaps) {
		r.printf(" (%d skips)", skips)
	}
	r.printf("\n")
	if !listAll {
		return
	}
	for _, g := range gaps {
		r.printf("         %s: %s\n", g.name, g.why)
	}
}
