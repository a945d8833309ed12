package suite

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

// runner runs the cases as subtests, and passes their outcomes to the report.
type runner struct {
	h          Harness
	report     *report.Report
	haltReason string // if set, no further case runs

	outcomes        []*outcome      // in the order of the case table, not of completion
	backgroundCases []chan *outcome // each gets its case's outcome, or nil if -run left it out
}

func (r *runner) runAll(t *testing.T) {
	mayHaveStore := r.setUp(t)
	if r.haltReason == "" {
		r.announce(t)
	}
	if mayHaveStore {
		t.Run("store", func(t *testing.T) { r.runGroup(t, storeChecks()) })
		if r.hasOutcome(func(o *outcome) bool { return o.Result == report.Broken }) {
			r.haltReason = report.BrokenStore
		}
	}
	if r.haltReason == "" {
		r.checkHarness(t)
	}
	others := r.runBasics(t, r.h.cases())
	// Run the groups one after the other. Each group's t.Run waits for its parallel cases, so
	// runAll returns only after the last case has ended.
	for _, g := range groupsOf(others) {
		if r.haltReason != "" {
			r.omit(g.cases...)
			continue
		}
		own := r.startBackgroundCases(t, g.cases)
		t.Run(g.name, func(t *testing.T) { r.runGroup(t, own) })
		// Set the flag only between groups, so that all cases of a group see the same value.
		r.h.sawEndlessLease = r.hasOutcome(func(o *outcome) bool { return o.sawEndlessLease })
		if r.hasOutcome(func(o *outcome) bool { return o.hung }) {
			r.haltReason = report.AfterHang
		}
	}
	r.awaitBackgroundCases()
}

// startBackgroundCases starts the cases that run in the background, and returns the others.
func (r *runner) startBackgroundCases(t *testing.T, cases []check) (others []check) {
	for _, c := range cases {
		if !r.h.runsInBackground(c) {
			others = append(others, c)
			continue
		}
		ended := make(chan *outcome, 1)
		r.backgroundCases = append(r.backgroundCases, ended)
		own := &runner{h: r.h}
		go func() {
			var o *outcome
			defer func() { ended <- o }()
			t.Run(c.id, func(t *testing.T) {
				o = newOutcome(c)
				own.runCase(t, c, o)
			})
		}()
	}
	return others
}

func (r *runner) awaitBackgroundCases() {
	for _, ended := range r.backgroundCases {
		if o := <-ended; o != nil {
			r.add(o)
		}
	}
	r.backgroundCases = nil
}

func (h Harness) around(t *testing.T, run func(*testing.T)) {
	if h.Around == nil {
		run(t)
		return
	}
	h.Around(t, run)
}

// setUp makes the first client, and halts the run if that fails, since every case would fail too.
// It reports whether the backend has a cas.Store, or returns true if the set-up is skipped.
func (r *runner) setUp(t *testing.T) (mayHaveStore bool) {
	mayHaveStore = true
	look := func(t *testing.T) {
		b := r.h.New(t)
		if b == nil {
			t.Fatal("Harness.New returned nil, want a client of the backend")
		}
		r.identify(b)
		mayHaveStore = storeOf(b) != nil
	}
	if !t.Run("setup", func(t *testing.T) { r.h.around(t, look) }) {
		r.haltReason = report.NoClient
		return false
	}
	return mayHaveStore
}

// announce logs the number of cases, and the time that they will take.
func (r *runner) announce(t *testing.T) {
	all := r.h.cases()
	if r.report.Store != "" {
		all = append(storeChecks(), all...)
	}
	if r.h.Around != nil {
		t.Log(virtualTimeForecast(all))
		return
	}
	var o outcome
	if !t.Run(paceCheck.id, func(t *testing.T) { r.runCase(t, paceCheck, &o) }) {
		r.haltReason = cmp.Or(o.Why, report.CallHangs)
		return
	}
	r.h.pace = o.pace
	t.Log(r.h.forecast(all))
}

// checkHarness halts the run if the harness is misconfigured, or the backend would get the blame.
func (r *runner) checkHarness(t *testing.T) {
	var o outcome
	if !t.Run(harnessCheck.id, func(t *testing.T) { r.runCase(t, harnessCheck, &o) }) {
		r.haltReason = cmp.Or(o.Why, report.CallHangs)
	}
	if o.Seen.Advice != "" {
		t.Log(o.Seen.Advice)
		r.report.Advice = o.Seen.Advice
	}
}

func (r *runner) runGroup(t *testing.T, cases []check) {
	for _, c := range cases {
		if r.haltReason != "" {
			r.omit(c)
			continue
		}
		if r.h.runsAlone(c) && r.h.Faults.missing(c.needs, r.h.Peer != nil) == (report.Finding{}) {
			r.awaitBackgroundCases()
		}
		o := newOutcome(c)
		_, name, _ := strings.Cut(c.id, "/")
		passed := t.Run(name, func(t *testing.T) {
			r.add(o)
			if !r.h.runsAlone(c) && c.needs&needCASStore == 0 {
				t.Parallel()
			}
			r.runCase(t, c, o)
		})
		if !passed && o.hung { // its faults may still be active
			r.haltReason = report.AfterHang
		}
		if !passed && c.needs&runFirst != 0 {
			r.haltReason = cmp.Or(o.Why, report.BrokenStore)
		}
	}
}

// runCase runs c as the test t. o is complete when that test has ended.
func (r *runner) runCase(t *testing.T, c check, o *outcome) {
	began := time.Now()
	t.Cleanup(func() { // runs after the harness's cleanups, which may fail too
		o.Seconds = time.Since(began).Seconds()
		switch {
		case o.Result == "" && t.Failed():
			o.Finding = report.Aborted(report.NoClient)
		case o.Result == "":
			o.Finding = report.Aborted(report.SkippedByHarness)
		case t.Failed() && o.Result != report.Broken && !o.Aborted:
			o.Finding = report.Aborted(report.FailedOutside)
		}
	})
	if r.h.pastDeadline() {
		o.Finding = report.Aborted(report.OutOfTime)
		t.Skip(o.Finding)
	}
	h := r.h
	h.watchdog = new(watchdog)
	found := *o // a copy, since an abandoned case may still write to it
	why := h.watchdog.run(t, h, func() {
		h.around(t, func(t *testing.T) { c.runTrials(t, h, &found) })
	})
	if why != "" {
		h.watchdog.judge(t, c, why, o)
		return
	}
	*o = found
	if o.Result != report.Held && !t.Failed() {
		t.SkipNow() // skip t too: a skip in a synctest bubble does not propagate to t
	}
}

// omit records the given cases as not checked, because the run has halted.
func (r *runner) omit(cases ...check) {
	for _, c := range cases {
		o := newOutcome(c)
		o.Finding = report.Aborted(r.haltReason)
		r.add(o)
	}
}

func (r *runner) add(o *outcome) { r.outcomes = append(r.outcomes, o) }

func (r *runner) hasOutcome(match func(*outcome) bool) bool {
	return slices.ContainsFunc(r.outcomes, match)
}

func (r *runner) identify(b backend.Backend) { r.report.Identify(b, storeOf(b)) }
