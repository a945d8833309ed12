// Package report turns the outcomes of conformance cases into a verdict on each law, and renders
// them as a page of text and as JSON. It knows nothing of how a case runs. The tests of package
// conformance cover it, by the reports of whole runs.
package report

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
	"github.com/distmutex/distmutex/backend/cas"
)

// Report is what a run has found. Its fields are those of the JSON file.
type Report struct {
	Test       string   `json:"test"`
	Backend    string   `json:"backend"` // the backend's type
	Package    string   `json:"package"` // the backend's import path
	Version    string   `json:"version"` // the version of the backend's module
	Server     string   `json:"server"`
	Suite      string   `json:"suite"` // the version of this module
	Term       string   `json:"term"`
	Late       string   `json:"late"`
	Observed   bool     `json:"observed_expiry"`
	Faults     []string `json:"faults"`            // the faults that the harness offers
	Impossible []string `json:"impossible_faults"` // faults that can't happen to the backend

	// HandOver is the seconds from a Release to the waiter's grant, or zero if not measured.
	HandOver float64 `json:"hand_over"`

	Began   time.Time `json:"began"`
	Seconds float64   `json:"seconds"`
	Seed    uint64    `json:"seed"`
	tally
	Verdict    string       `json:"verdict"`              // kept, broken or incomplete
	Incomplete string       `json:"incomplete,omitempty"` // the reason why too little was checked
	Lacks      []string     `json:"features_not_offered"`
	Needs      []string     `json:"harness_needs"` // harness fields that would enable more checks
	Laws       []lawVerdict `json:"laws"`
	Unclaimed  []string     `json:"unclaimed"` // features that work, but the harness says don't
	Warnings   []string     `json:"warnings"`  // behaviour that the contract advises against
	Badge      string       `json:"badge"`     // a Markdown line; empty if broken or unchecked

	// LongestTerm is how many seconds a lease was seen to last, or zero if not checked beyond Term.
	LongestTerm float64 `json:"longest_term"`

	LongestPark float64 `json:"longest_park"` // like LongestTerm, for a park
	LostKey     string  `json:"lost_key"`     // how Release reports a lost key, if checked

	TwoClients bool `json:"two_clients"` // false if the run used only one client
	Size       Size `json:"size"`

	Progress []LoadFigures `json:"progress,omitempty"`

	// These are set only for a backend of package cas.
	Store        string `json:"store,omitempty"` // the store's type
	StorePackage string `json:"store_package,omitempty"`
	StoreVersion string `json:"store_version,omitempty"`

	Advice    string `json:"-"` // a likely mistake of the harness
	LayerName string `json:"-"` // if set, the page has this subject, and no advice on the harness
	outcomes  []*Outcome
}

// Case is a case of the suite, whether it has run or not.
type Case struct {
	ID  string
	Law int
}

// New returns the report of a test that begins now.
func New(test string) *Report {
	return &Report{
		Test:       test,
		Began:      time.Now(),
		Suite:      versionOf(reflect.TypeFor[Report]().PkgPath(), reflect.ValueOf(New).Pointer()),
		Faults:     []string{},
		Impossible: []string{},
	}
}

// Identify notes the type, package and version of a backend, and of its store unless s is nil.
func (r *Report) Identify(b backend.Backend, s cas.Store) {
	r.Backend = fmt.Sprintf("%T", b)
	r.Package, r.Version = packageOf(b)
	if s != nil {
		r.Store = fmt.Sprintf("%T", s)
		r.StorePackage, r.StoreVersion, _ = originOf(s, "Swap")
	}
}

func (r *Report) hasOutcome(match func(*Outcome) bool) bool {
	return slices.ContainsFunc(r.outcomes, match)
}

// End prints the report, and fails or skips the test if too little was checked. Call Sum first.
func (r *Report) End(t *testing.T) {
	t.Helper()
	t.Logf("\n%s", r)
	var skipped []string
	for _, o := range r.outcomes {
		if o.Why == SkippedByHarness {
			skipped = append(skipped, o.ID)
		}
	}
	switch {
	case len(skipped) > 0 && len(skipped) == len(r.outcomes):
		t.Skip("nothing was checked: the harness skipped every case")
	case len(skipped) > 0:
		t.Errorf("%s: %s", SkippedByHarness, strings.Join(skipped, ", "))
	case r.hasOutcome(func(o *Outcome) bool { return o.Why == OutOfTime }):
		t.Errorf("the run was cut off with %s: give go test a longer -timeout", r.coverage())
	case r.Verdict == verdictIncomplete && r.NotRun == 0 && !t.Failed():
		t.Skip("not checked: " + r.Incomplete)
	}
}

const lockErrorWarning = "an error that would end a Lock came without any fault, in %s:\n%.200s\n" +
	"Return ErrHeld to the loser of a race, and mark a temporary error with backend.Unavailable"

// Sum computes the totals and verdicts. all lists every case, even those that -run excluded.
func (r *Report) Sum(runs []*Outcome, all []Case) {
	r.outcomes = runs
	r.Seconds = time.Since(r.Began).Seconds()
	for _, o := range r.outcomes {
		r.count(o)
		r.Advice = cmp.Or(r.Advice, o.Seen.Advice)
		r.HandOver = cmp.Or(r.HandOver, o.Seen.HandOver.Seconds())
		r.LongestTerm = max(r.LongestTerm, o.Seen.Term.Seconds())
		r.LongestPark = max(r.LongestPark, o.Seen.Park.Seconds())
		r.LostKey = cmp.Or(r.LostKey, o.Seen.LostKey)
		r.Size.add(o.Seen.Size)
		r.TwoClients = r.TwoClients || o.Seen.TwoClients
		if o.Seen.Progress != nil {
			r.Progress = append(r.Progress, *o.Seen.Progress)
		}
	}
	r.NotRun = len(all) - len(r.outcomes)
	for i := range laws {
		r.Laws = append(r.Laws, r.verdictOf(i+1, all))
	}
	r.Unclaimed = distinctTexts(r.outcomes, func(o *Outcome) string { return o.Seen.Works })
	r.Warnings = distinctTexts(r.outcomes, func(o *Outcome) string { return o.Seen.Warning })
	if i := slices.IndexFunc(runs, func(o *Outcome) bool { return o.Seen.LockError != "" }); i >= 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf(lockErrorWarning, runs[i].ID, runs[i].Seen.LockError))
	}
	r.Lacks = distinctTexts(r.outcomes, func(o *Outcome) string { return o.Lacks })
	r.Needs = distinctTexts(r.outcomes, func(o *Outcome) string { return o.Needs })
	r.Incomplete = r.whyIncomplete()
	switch {
	case r.Broken > 0:
		r.Verdict = verdictBroken
	case r.Incomplete != "":
		r.Verdict = verdictIncomplete
	default:
		r.Verdict = verdictKept
	}
	r.Badge = r.badge()
}

func (r *Report) verdictOf(number int, all []Case) lawVerdict {
	l := laws[number-1]
	v := lawVerdict{Law: number, Name: l.name, Text: l.text, Cases: []*Outcome{}}
	for _, o := range r.outcomes {
		if seen := o.forLaw(number); seen != nil {
			v.Cases = append(v.Cases, seen)
		}
	}
	for _, c := range all {
		if c.Law == number && !r.hasOutcome(func(o *Outcome) bool { return o.ID == c.ID }) {
			v.NotRun++
		}
	}
	v.judge(l)
	return v
}

// whyIncomplete returns the reason why the run can't vouch for the contract, or "".
func (r *Report) whyIncomplete() string {
	for _, o := range r.outcomes {
		if o.Aborted {
			return o.Why
		}
	}
	switch {
	case r.NotRun > 0:
		return leftOutReason
	case r.Broken == 0 && r.mostlyUnchecked():
		return "most cases were skipped"
	}
	return ""
}

// Write stores the report in dir as text and JSON, or fails tb.
func (r *Report) Write(tb testing.TB, dir string) {
	tb.Helper()
	text, err := json.MarshalIndent(r, "", "\t")
	if err == nil {
		_, err = Save(dir, r.Test+".json", text)
	}
	if err == nil {
		_, err = Save(dir, r.Test+".txt", []byte(r.String()+r.appendix()))
	}
	if err != nil {
		tb.Errorf("the report could not be written: %v", err)
	}
}

// Save writes a file named after a test, and returns its path.
func Save(dir, name string, text []byte) (string, error) {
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
