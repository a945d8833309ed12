package suite

import (
	"flag"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/conformance/internal/report"
)

func newReport(t *testing.T, h Harness) *report.Report {
	r := report.New(t.Name())
	r.LayerName = h.LayerName
	r.Seed = h.Seed
	r.Server = h.Server
	r.Term = h.Term.String()
	r.Late = h.Late.String()
	r.Observed = h.ObservedExpiry
	for _, o := range h.Faults.offers() {
		switch {
		case h.Faults.isImpossible(o):
			r.Impossible = append(r.Impossible, o.name)
		case o.offered:
			r.Faults = append(r.Faults, o.name)
		}
	}
	return r
}

// writePlaceholderReport writes a report marked unfinished, so a panic leaves no stale report.
func writePlaceholderReport(t *testing.T, h Harness) {
	t.Helper()
	r := &runner{h: h, report: newReport(t, h), haltReason: report.Unfinished}
	r.omit(h.cases()...)
	r.computeVerdicts()
	r.report.Write(t, h.Dir)
}

// end sums up the run, stores and prints the report, and lets the test pass only if enough was
// checked.
func (r *runner) end(t *testing.T) {
	t.Helper()
	r.computeVerdicts()
	if r.h.Dir != "" {
		r.report.Write(t, r.h.Dir)
	}
	r.report.End(t)
	if testing.Verbose() && !writesJSON() && !t.Failed() {
		// go test -v ends with the list of subtests, so print the verdict as a subtest's name.
		t.Run(r.report.Pointer(), func(*testing.T) {})
	}
}

// writesJSON reports whether go test runs with -json. Tools that read the JSON show each case's
// output separately from the report.
func writesJSON() bool {
	f := flag.Lookup("test.v")
	return f != nil && f.Value.String() == "test2json"
}

// computeVerdicts has the report compute its verdicts from the outcomes and the list of all cases.
func (r *runner) computeVerdicts() {
	var runs []*report.Outcome
	for _, o := range r.outcomes {
		runs = append(runs, &o.Outcome)
		if r.report.Backend == "" && o.backend != nil { // -run has left out the set-up
			r.identify(o.backend)
		}
	}
	table := r.h.cases()
	if r.report.Store != "" || r.hasOutcome(func(o *outcome) bool { return strings.HasPrefix(o.ID, "store/") }) {
		table = append(storeChecks(), table...)
	}
	var all []report.Case
	for _, c := range table {
		all = append(all, report.Case{ID: c.id, Law: c.law})
	}
	r.report.Sum(runs, all)
}
