// Package conformance checks that a backend keeps the contract of package backend. It is a table of
// cases. Each has an id that never changes and the rule that it checks, which it prints first if it
// fails.
//
//	func TestConformance(t *testing.T) {
//		conformance.Run(t, conformance.Harness{
//			New: func(t testing.TB) backend.Backend { return mine.New(dial(t)) },
//		})
//	}
//
// If the harness offers [Faults], the suite also checks what happens when messages are lost or
// late, a server crashes, or its clock moves. Package
// [github.com/distmutex/distmutex/conformance/faultnet] provides the network's faults for any
// backend that uses TCP.
//
// If the backend is one of package cas, even below layers, the cases store/… first check its store
// against the rules of [github.com/distmutex/distmutex/backend/cas.Store].
//
// [RunLayer] checks a layer in one call.
//
// A run ends with a report of the laws that are kept and of those that were not checked. If the machine
// stalls so that a case can't be judged, the case says so and does not blame the backend.
//
// # Finding a case
//
// The id leads to the source: renew/after-expiry is listed at the top of case_renew.go, and its
// function is renewAfterExpiry. A large group continues in files such as case_store_scan.go.
//
//	run*.go              schedules the cases, and repeats or abandons them
//	cases.go             the order of the groups
//	case_*.go            the cases; case_store*.go check a cas.Store
//	steps_*.go           the steps that cases share
//	trial*.go            one run of a case: its clients, basic calls and failures
//	internal/layercheck  the checks of CheckLayer
//	internal/history     records calls, judges their order, and draws them
//	internal/report      the laws, their verdicts, and the report
//	internal/stall       detects stalls of the machine
//	internal/oddkeys     keys that are easy to confuse
//
// The suite's own tests plant faults (planted*_test.go) in fake backends (fake_*_test.go).
package conformance

import "testing"

// Run checks every case as a subtest that is named by its id, and returns when all have ended. To
// run one case, pass its id: -run 'TestConformance/term/ends'.
//
// It ends with a one-page report to publish with a release, which -v prints and Harness.Dir stores.
// The report says of each law whether it is kept, broken, not offered by the backend, or not checked,
// and has a badge for a README. With go test -buildvcs=true it names the commit.
//
// The test fails if a rule is broken. It also fails, with the verdict "incomplete", if the harness
// does not fit its backend, fails, or skips some cases, and if go test's time-out cuts the run off.
// If most cases could not be checked for other reasons, the test is skipped.
//
// It first measures a few calls, and logs how long the run will take and which -timeout it needs.
//
// A case that fails after a stall of this process is repeated with new clients, twice at most. If it
// keeps failing while the process stalls for a second or more, it is not checked. A case that hangs
// or spins fails after about three minutes, or later on a slow store. It shows its goroutines, and
// ends the run. The harness's own cleanups have no such limit.
func Run(t *testing.T, h Harness) {
	if h.New == nil {
		t.Fatal("Harness.New is nil, want a function that makes a client of the backend")
	}
	h = h.withDefaults()
	h.deadline = deadlineOf(t)
	if h.Dir != "" {
		writeUnfinished(t, h)
	}
	r := &runner{h: h, report: newReport(t, h)}
	r.runAll(t)
	r.end(t)
}
