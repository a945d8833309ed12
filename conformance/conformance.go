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
// The cases are in the folder internal/suite: renew/after-expiry is in case_renew.go.
package conformance

import (
	"testing"

	"github.com/distmutex/distmutex/conformance/internal/suite"
)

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
func Run(t *testing.T, h Harness) { suite.Run(t, h.forSuite()) }
