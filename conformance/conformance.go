// Package conformance is a test suite for backends. It checks that a backend keeps the contract of
// package backend. This is the whole test:
//
//	func TestConformance(t *testing.T) {
//		conformance.Run(t, conformance.Harness{
//			New: func(t testing.TB) backend.Backend { return mine.New(dial(t)) },
//		})
//	}
//
// If the store is in memory, also set Around to synctest.Test, so that waiting takes no time.
//
// Most authors need only [Run] and [Harness]. The suite consists of cases, each of which is a
// subtest that checks one rule. A case that fails prints its rule and the calls that broke it. With
// go test -v, the run ends with a report of what was checked and what was not. If the backend was
// made with package cas, the suite also checks its
// [github.com/distmutex/distmutex/backend/cas.Store].
//
// # A second client
//
// With only New, one client plays all parts, so the suite can't see whether two processes exclude
// each other. If several processes can share the store, set [Harness.Peer] too:
//
//	h.Peer = func(t testing.TB, _ backend.Backend) backend.Backend { return h.New(t) }
//
// # Faults
//
// Some mistakes show only when a message is lost or late, a server crashes, or its clock moves. The
// suite checks for them if the harness has [Faults], which are functions that cause such trouble.
// For a backend that uses TCP, package [github.com/distmutex/distmutex/conformance/faultnet]
// supplies the faults of the network.
//
// # Layers and benchmarks
//
// [RunLayer] tests a layer (a [github.com/distmutex/distmutex/backend.Middleware]), and needs no
// server. [CheckLayer] is for a layer that RunLayer can't test. [Benchmark] measures a backend's
// speed.
//
// The manual's page doc/conformance.md explains the report. The source of the cases is in the
// folder internal/suite: renew/after-expiry, for example, is in case_renew.go.
package conformance

import (
	"testing"

	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// Run checks every case as a subtest that is named by its id, and returns when all have ended. To
// run one case, pass its id: -run 'TestConformance/term/ends'.
//
// It ends with a report, which -v prints: the verdict on each law, warnings, and the steps that
// would check more. Harness.Dir stores it with details and a badge, to publish with a release.
// With go test -buildvcs=true the stored report names the commit.
//
// The test fails if a rule is broken. It also fails, with the verdict "incomplete", if the harness
// does not fit its backend, fails, or skips some cases, and if go test's time-out cuts the run off.
// If most cases could not be checked for other reasons, the test is skipped.
//
// The basic rules come first. If one of them is broken, the run ends there, since the failures of
// the other cases would follow from it.
//
// It first measures a few calls, and logs how long the run will take and which -timeout it needs.
//
// A case whose failure a stall of this process may explain is repeated with new clients, twice at
// most. If it keeps failing while the process stalls for a second or more, it is not checked. A
// case that hangs or spins fails after about three minutes, or later on a slow store. It shows its
// goroutines, and ends the run. The harness's own cleanups have no such limit.
func Run(t *testing.T, h Harness) { suite.Run(t, h.forSuite()) }
