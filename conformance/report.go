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
	"sync"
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
	Held       int       `json:"held"` // cases
	Broken     int       `json:"broken"`
	NotChecked int       `json:"not_checked"`
	NotRun     int       `json:"not_run"`        // left out by -run
	NotApplied int       `json:"not_applicable"` // their rules mean nothing for the backend
	Laws       []verdict `json:"laws"`
	Unclaimed  []string  `json:"unclaimed"` // works, though the harness says that it does not
	Badge      string    `json:"badge"`     // a line of Markdown; empty if the contract was not kept

	// These are set only for a backend of package cas.
	Store        string `json:"store,omitempty"` // its type
	StorePackage string `json:"store_package,omitempty"`
	StoreVersion string `json:"store_version,omitempty"`

	unfenced bool
	halted   string // why no further case is run

	mu   sync.Mutex
	runs []*outcome
}

// skippedByHarness is why a case was not checked that the suite did not skip.
const skippedByHarness = "skipped by the harness, which claims what it needs"

// notMade is why a case was not checked that had no backend.
const notMade = "the harness could not make a client: New or Peer failed"

// brokenStore is why a case was not checked that would only have repeated a failure.
const brokenStore = "the store breaks a rule of package cas"

func newReport(t *testing.T, h Harness) *report {
	r := &report{Test: t.Name(), Began: time.Now(), Seed: h.Seed, Server: h.Server, Term: h.Term.String(), Late: h.Late.String(), unfenced: h.Unfenced}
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

func (r *report) add(o *outcome) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if o.Result == notChecked && o.Why == "" {
		o.Why = skippedByHarness
	}
	r.runs = append(r.runs, o)
}

// omit notes cases that are not run after a halt.
func (r *report) omit(cases ...check) {
	for _, c := range cases {
		r.add(&outcome{ID: c.id, Rule: c.rule, law: c.law, Result: notChecked, Why: r.halted})
	}
}

func (r *report) identify(b backend.Backend) {
	r.Backend = fmt.Sprintf("%T", b)
	r.Package, r.Version = packageOf(b)
	if s := storeOf(b); s != nil {
		r.Store = fmt.Sprintf("%T", s)
		r.StorePackage, r.StoreVersion, _ = originOf(s, "Swap")
	}
}

// end sums up the run and prints the report.
func (r *report) end(t *testing.T, h Harness) {
	t.Helper()
	r.sum()
	if h.Dir != "" {
		r.write(t, h.Dir)
	}
	t.Logf("%s", r)
	var missed []string
	for _, o := range r.runs {
		if o.Why == skippedByHarness {
			missed = append(missed, o.ID)
		}
	}
	switch {
	case len(missed) == 0:
	case len(missed) == len(r.runs):
		t.Skip("nothing was checked: the harness skipped every case")
	default:
		t.Errorf("%s: %s", skippedByHarness, strings.Join(missed, ", "))
	}
}

func (r *report) sum() {
	all := checks()
	if r.Store != "" || slices.ContainsFunc(r.runs, func(o *outcome) bool { return strings.HasPrefix(o.ID, "store/") }) {
		all = append(storeChecks(), all...)
	}
	place := make(map[string]int)
	for i, c := range all {
		place[c.id] = i
	}
	slices.SortFunc(r.runs, func(a, b *outcome) int { return cmp.Compare(place[a.ID], place[b.ID]) })
	for _, o := range r.runs {
		if r.Backend == "" && o.backend != nil { // -run has left out the set-up
			r.identify(o.backend)
		}
		r.HandOver = cmp.Or(r.HandOver, o.handOver.Seconds())
	}
	r.Seconds = time.Since(r.Began).Seconds()
	r.NotRun = len(all) - len(r.runs)
	for i, l := range laws {
		v := verdict{Law: i + 1, Name: l.name, Text: l.text, Cases: []*outcome{}}
		for _, o := range r.runs {
			if seen := o.as(i + 1); seen != nil {
				v.Cases = append(v.Cases, seen)
			}
		}
		for _, c := range all {
			if c.law == i+1 && !slices.ContainsFunc(r.runs, func(o *outcome) bool { return o.ID == c.id }) {
				v.NotRun++
			}
		}
		v.sum(l)
		r.Laws = append(r.Laws, v)
	}
	r.Unclaimed = []string{}
	for _, o := range r.runs {
		switch o.Result {
		case held:
			r.Held++
		case broken:
			r.Broken++
		case notApplicable:
			r.NotApplied++
		default:
			r.NotChecked++
		}
		if o.works != "" {
			r.Unclaimed = append(r.Unclaimed, o.works)
		}
	}
	r.Badge = r.badge()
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
