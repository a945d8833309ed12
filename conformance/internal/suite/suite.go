// Package suite has the cases of package conformance, and runs them.
//
// # Finding a case
//
// The id leads to the source: renew/after-expiry is listed at the top of case_renew.go, and its
// function is renewAfterExpiry. A large group continues in files such as case_store_scan.go.
//
//	run*.go              schedules the cases, the basics first, and repeats or abandons them
//	cases.go             the order of the groups
//	case_*.go            the cases; case_store*.go check a cas.Store
//	steps_*.go           the steps that cases share; steps_load.go scales a loop to the store's speed
//	trial*.go            one run of a case: its clients, basic calls, failures and hints
//	../layercheck        the checks of CheckLayer
//	../history           records calls, judges their order, and draws them
//	../model             compares random sequences of calls with models of the contract
//	../report            the laws, their verdicts, and the report
//	../stall             detects stalls of the machine
//	../oddkeys           keys that are easy to confuse, and collisions of hashes
package suite

import "testing"

// Run implements conformance.Run: it runs all cases and prints the report.
func Run(t *testing.T, h Harness) {
	if h.New == nil {
		t.Fatal("Harness.New is nil, want a function that makes a client of the backend")
	}
	h = h.withDefaults()
	h.deadline = deadlineOf(t)
	h.terse = !writesJSON()
	if h.Dir != "" {
		writePlaceholderReport(t, h)
	}
	r := &runner{h: h, report: newReport(t, h)}
	r.runAll(t)
	r.end(t)
}
