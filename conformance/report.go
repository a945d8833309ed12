package conformance

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// report is what a run has found. Its fields are those of the JSON file.
type report struct {
	Test       string    `json:"test"`
	Backend    string    `json:"backend"` // its type
	Package    string    `json:"package"` // its import path
	Version    string    `json:"version"` // of its module
	Server     string    `json:"server"`
	Suite      string    `json:"suite"` // the version of this module
	Term       string    `json:"term"`
	Late       string    `json:"late"`
	Observed   bool      `json:"observed_expiry"`
	Faults     []string  `json:"faults"`            // which the harness offers
	Impossible []string  `json:"impossible_faults"` // which can't happen to the backend
	HandOver   float64   `json:"hand_over"`         // seconds from a Release to the waiter's grant; zero: not measured
	Began      time.Time `json:"began"`
	Seconds    float64   `json:"seconds"`
	Seed       uint64    `json:"seed"`
	tally
	Verdict    string    `json:"verdict"`              // kept, broken or incomplete
	Incomplete string    `json:"incomplete,omitempty"` // the reason why too little was checked
	Lacks      []string  `json:"features_not_offered"`
	Needs      []string  `json:"harness_needs"` // the fields with which more would be checked
	Laws       []verdict `json:"laws"`
	Unclaimed  []string  `json:"unclaimed"` // works, though the harness says that it does not
	Badge      string    `json:"badge"`     // a line of Markdown; empty if the contract is broken, or nothing was checked

	LongestTerm float64 `json:"longest_term"` // seconds that a lease was seen to last; zero: not checked beyond Term
	LongestPark float64 `json:"longest_park"` // the same of a park
	LostKey     string  `json:"lost_key"`     // what a Release tells of it; empty: not checked

	Progress []loadFigures `json:"progress,omitempty"`

	// These are set only for a backend of package cas.
	Store        string `json:"store,omitempty"` // its type
	StorePackage string `json:"store_package,omitempty"`
	StoreVersion string `json:"store_version,omitempty"`

	advice string     // a likely mistake of the harness
	runs   []*outcome // in the order of the table, whichever ends first
}

func newReport(t *testing.T, h Harness) *report {
	r := &report{Test: t.Name(), Began: time.Now(), Seed: h.Seed, Server: h.Server, Term: h.Term.String(), Late: h.Late.String()}
	r.Observed = h.ObservedExpiry
	r.Suite = versionOf(reflect.TypeFor[Harness]().PkgPath(), reflect.ValueOf(Run).Pointer())
	r.Faults, r.Impossible = []string{}, []string{}
	for _, o := range h.Faults.offers() {
		switch {
		case h.Faults.impossible(o):
			r.Impossible = append(r.Impossible, o.name)
		case o.offered:
			r.Faults = append(r.Faults, o.name)
		}
	}
	return r
}

func (r *report) identify(b backend.Backend) {
	r.Backend = fmt.Sprintf("%T", b)
	r.Package, r.Version = packageOf(b)
	if s := storeOf(b); s != nil {
		r.Store = fmt.Sprintf("%T", s)
		r.StorePackage, r.StoreVersion, _ = originOf(s, "Swap")
	}
}

func (r *report) add(o *outcome) { r.runs = append(r.runs, o) }

func (r *report) has(match func(*outcome) bool) bool { return slices.ContainsFunc(r.runs, match) }

// end sums up the run, prints the report, and lets the test pass only if enough was checked.
func (r *report) end(t *testing.T, h Harness) {
	t.Helper()
	r.sum(h.cases())
	if h.Dir != "" {
		r.write(t, h.Dir)
	}
	t.Logf("%s", r)
	var skipped []string
	for _, o := range r.runs {
		if o.Why == skippedByHarness {
			skipped = append(skipped, o.ID)
		}
	}
	switch {
	case len(skipped) > 0 && len(skipped) == len(r.runs):
		t.Skip("nothing was checked: the harness skipped every case")
	case len(skipped) > 0:
		t.Errorf("%s: %s", skippedByHarness, strings.Join(skipped, ", "))
	case r.has(func(o *outcome) bool { return o.Why == outOfTime }):
		t.Errorf("the run was cut off with %s: give go test a longer -timeout", r.coverage())
	case r.Verdict == saysIncomplete && r.NotRun == 0 && !t.Failed():
		t.Skip("not checked: " + r.Incomplete)
	}
}

// sum fills in the results. all is the table of cases, without those of a store.
func (r *report) sum(all []check) {
	r.Seconds = time.Since(r.Began).Seconds()
	for _, o := range r.runs {
		r.count(o)
		if r.Backend == "" && o.backend != nil { // -run has left out the set-up
			r.identify(o.backend)
		}
		r.advice = cmp.Or(r.advice, o.seen.advice)
		r.HandOver = cmp.Or(r.HandOver, o.seen.handOver.Seconds())
		r.LongestTerm = max(r.LongestTerm, o.seen.term.Seconds())
		r.LongestPark = max(r.LongestPark, o.seen.park.Seconds())
		r.LostKey = cmp.Or(r.LostKey, o.seen.lostKey)
		if o.seen.progress != nil {
			r.Progress = append(r.Progress, *o.seen.progress)
		}
	}
	if r.Store != "" || r.has(func(o *outcome) bool { return strings.HasPrefix(o.ID, "store/") }) {
		all = append(storeChecks(), all...)
	}
	r.NotRun = len(all) - len(r.runs)
	for i := range laws {
		r.Laws = append(r.Laws, r.verdictOf(i+1, all))
	}
	r.Unclaimed = distinct(r.runs, func(o *outcome) string { return o.seen.works })
	r.Lacks = distinct(r.runs, func(o *outcome) string { return o.Lacks })
	r.Needs = distinct(r.runs, func(o *outcome) string { return o.Needs })
	r.Incomplete = r.shortfall()
	switch {
	case r.Broken > 0:
		r.Verdict = saysBroken
	case r.Incomplete != "":
		r.Verdict = saysIncomplete
	default:
		r.Verdict = saysKept
	}
	r.Badge = r.badge()
}

func (r *report) verdictOf(number int, all []check) verdict {
	l := laws[number-1]
	v := verdict{Law: number, Name: l.name, Text: l.text, Cases: []*outcome{}}
	for _, o := range r.runs {
		if seen := o.as(number); seen != nil {
			v.Cases = append(v.Cases, seen)
		}
	}
	for _, c := range all {
		if c.law == number && !r.has(func(o *outcome) bool { return o.ID == c.id }) {
			v.NotRun++
		}
	}
	v.sum(l)
	return v
}

// shortfall returns the reason why the run can't vouch for the contract, or "".
func (r *report) shortfall() string {
	for _, o := range r.runs {
		if o.aborted {
			return o.Why
		}
	}
	switch {
	case r.NotRun > 0:
		return leftOut
	case r.Broken == 0 && r.mostlyMissed():
		return "most cases were skipped"
	}
	return ""
}

// writeUnfinished replaces the report of an earlier run, which would outlive a panic of this one.
func writeUnfinished(t *testing.T, h Harness) {
	t.Helper()
	r := &runner{report: newReport(t, h), halted: unfinished}
	r.omit(h.cases()...)
	r.report.sum(h.cases())
	r.report.write(t, h.Dir)
}

func (r *report) write(tb testing.TB, dir string) {
	tb.Helper()
	text, err := json.MarshalIndent(r, "", "\t")
	if err == nil {
		_, err = save(dir, r.Test+".json", text)
	}
	if err == nil {
		_, err = save(dir, r.Test+".txt", []byte(r.String()))
	}
	if err != nil {
		tb.Errorf("the report could not be written: %v", err)
	}
}

// save writes a file named after a test, and returns its path.
func save(dir, name string, text []byte) (string, error) {
	path := filepath.Join(dir, fileName(name))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	return path, os.WriteFile(path, append(text, '\n'), 0o644)
}

func fileName(name string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(`/\:*?"<>| `, r) {
			return '-'
		}
		return r
	}, name)
}
