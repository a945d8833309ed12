package main

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

// skipKind says what a skip means for the reader of the summary. The kinds are in the order of the summary.
type skipKind int

const (
	leftToFull     skipKind = iota // by effort.Full
	leftToLong                     // by effort.Long
	leftToFaults                   // a case of the suite that no harness of this run has the means for
	ranElsewhere                   // a case of the suite that only some harnesses of this run have the means for
	nothingToCheck                 // such as a case for a call that the backend does not offer
	uncheckedHere                  // the test should have run, and this machine or this run did not let it
)

// A gap is a skipped test, or a case of the conformance suite with all the runs that skipped it.
type gap struct {
	name  string
	kind  skipKind
	why   string
	skips int
}

// needsHarness begins the reason with which the suite skips a case that needs another field of the harness.
const needsHarness = notChecked + ": set "

// classify returns the kind of a reason, and whether the reason is one of the suite's for a whole
// harness. A reason that it does not know counts as a missing check.
func classify(why string) (kind skipKind, ofSuite bool) {
	begins := func(prefix string) bool { return strings.HasPrefix(why, prefix) }
	switch {
	case begins(effort.LeftToFull):
		return leftToFull, false
	case begins(effort.LeftToLong):
		return leftToLong, false
	case begins(needsHarness):
		return leftToFaults, true
	case begins("not applicable"), begins("not offered"):
		return nothingToCheck, true
	case begins("nothing to check"), begins("not a test"):
		return nothingToCheck, false
	}
	return uncheckedHere, false
}

// caseID returns the last two parts of the test's name, which for a case of the suite are its id in
// every run. It returns "" if the name is too short for a case.
func (id testID) caseID() string {
	parts := strings.Split(id.name, "/")
	if len(parts) < 3 {
		return ""
	}
	return strings.Join(parts[len(parts)-2:], "/")
}

// gaps returns what was skipped, sorted by kind and name. A case of the suite is there once. If its runs
// had different kinds of reasons, it has the first kind.
func (r *report) gaps() []gap {
	byName := make(map[string]gap)
	for _, why := range slices.Sorted(maps.Keys(r.skipped)) {
		for _, id := range r.skipped[why] {
			next := r.gapOf(id, why)
			g, seen := byName[next.name]
			if !seen || next.kind < g.kind {
				next.skips = g.skips
				g = next
			}
			g.skips++
			byName[g.name] = g
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b gap) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	})
}

func (r *report) gapOf(id testID, why string) gap {
	kind, ofSuite := classify(why)
	if !ofSuite || id.caseID() == "" {
		return gap{name: id.pkg + " " + id.name, kind: kind, why: why}
	}
	if kind == leftToFaults && r.passedCases[id.caseID()] {
		kind = ranElsewhere
	}
	return gap{name: id.caseID(), kind: kind, why: why}
}

// sections are the lines of the summary for all kinds but uncheckedHere, below their headings.
var sections = []struct {
	heading string
	lines   map[skipKind]string
}{
	{"Left to other targets:", map[skipKind]string{
		leftToFull:   "for make full",
		leftToLong:   "for make long",
		leftToFaults: "of the suite's cases, for its runs under faults in make full and make long",
	}},
	{"Not for every backend:", map[skipKind]string{
		ranElsewhere:   "of the suite's cases, which passed where the harness has the means for them",
		nothingToCheck: "with nothing to check, such as a call that a backend does not offer",
	}},
}

// summarizeSkips prints how many tests and cases were skipped for each kind of reason, and what could
// not be checked here. If listAll is set, it also names each of them.
func (r *report) summarizeSkips(listAll bool) {
	gaps := r.gaps()
	byKind := make(map[skipKind][]gap)
	for _, g := range gaps {
		byKind[g.kind] = append(byKind[g.kind], g)
	}

	for _, section := range sections {
		kinds := slices.Sorted(maps.Keys(section.lines))
		kinds = slices.DeleteFunc(kinds, func(k skipKind) bool { return len(byKind[k]) == 0 })
		if len(kinds) > 0 {
			r.say("%s\n", section.heading)
		}
		for _, kind := range kinds {
			r.sayGaps(byKind[kind], section.lines[kind], listAll)
		}
	}
	r.sayUnchecked(byKind[uncheckedHere], listAll)

	if len(gaps) > 0 && !listAll {
		r.say("SKIPS=1 names each of these, with its reason.\n")
	}
}

// sayUnchecked prints a line for each reason, since the reader may be able to remove it.
func (r *report) sayUnchecked(gaps []gap, listAll bool) {
	if len(gaps) == 0 {
		return
	}
	byReason := make(map[string][]gap)
	for _, g := range gaps {
		byReason[g.why] = append(byReason[g.why], g)
	}
	r.say("Could not be checked here:\n")
	for _, why := range slices.Sorted(maps.Keys(byReason)) {
		r.sayGaps(byReason[why], "× "+strings.TrimPrefix(why, notChecked+": "), listAll)
	}
}

// sayGaps prints the number of gaps before a text, and the number of their skips if that is larger.
func (r *report) sayGaps(gaps []gap, text string, listAll bool) {
	skips := 0
	for _, g := range gaps {
		skips += g.skips
	}
	r.say("%6d %s", len(gaps), text)
	if skips > len(gaps) {
		r.say(" (%d skips)", skips)
	}
	r.say("\n")
	if !listAll {
		return
	}
	for _, g := range gaps {
		r.say("         %s: %s\n", g.name, g.why)
	}
}
