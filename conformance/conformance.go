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
package conformance

import (
	"cmp"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Harness says how to make the backend under test, and what it does not promise.
// Only New is required.
type Harness struct {
	// New returns a client of the backend, and registers what has to be closed with t.Cleanup. Each
	// run of a case calls it once, and once more for each client that has to end before the case does.
	// For those, t is the client's own and is not a *testing.T. The store may be new each time, or a
	// server that others use as well, since the keys are unique.
	New func(t testing.TB) backend.Backend

	// Peer returns another client of b's store, as another process would have it: with its own
	// connections and no shared state. If all clients use one store, it does the same as New. If Peer
	// is nil, b plays both parts.
	Peer func(t testing.TB, b backend.Backend) backend.Backend

	// Around runs a case, and New is called inside it. Set it to testing/synctest.Test to run each
	// case in a bubble, where waiting costs no time. If it is nil, the cases run in parallel in real
	// time, and take half a minute or more.
	Around func(t *testing.T, run func(t *testing.T))

	// These say what the backend lacks. The cases that need it are skipped with a reason. The suite
	// finds out by itself which optional interfaces a backend has.
	Unfenced bool // tokens are zero, or mean nothing
	NoExpiry bool // a lease ends by Release alone

	// Wakes says that a Release wakes the waiters, so that a slow hand-over fails. Without it a
	// Waiter that only polls is reported as one, and passes.
	Wakes bool

	// Server names what the backend was tested on for the report, such as "PostgreSQL 17.2".
	Server string

	// Faults are what the harness can do to the store and to the network.
	Faults Faults

	// Term is the term that a case uses if it has to wait for its end; zero means 200 ms. Late is how
	// much longer than its term a key may stay locked, since it is safe to free a key late. Both are
	// for servers that count in seconds.
	Term, Late time.Duration

	// Dir is the folder for the report, as text and JSON, and for a picture of each case that fails.
	// If it is empty, DISTMUTEX_CONFORMANCE_DIR names the folder, or nothing is written.
	Dir string

	// Seed seeds the random cases. In a bubble the same seed repeats most of a run. Zero means
	// DISTMUTEX_CONFORMANCE_SEED, or a new seed if that is not set. A case that fails prints it.
	Seed uint64

	// ObservedExpiry says that the store has no clock, so each client counts a term from when it
	// first sees the lease, as in Kubernetes' leader election. That is safe, but a process that
	// tries only once never gets a dead holder's key. The cases then let the clients see a lease
	// before they wait for its end, and the report says so.
	ObservedExpiry bool

	// Progress adds the cases progress/…, which put sessions of package mutex under load. The report
	// then says how long the lock was idle while callers waited, and whether one of them starved. It
	// requires virtual time (see Around), and takes a few seconds.
	Progress bool

	endless  bool                 // an earlier group has seen leases that do not end with their terms
	deadline time.Time            // no case is judged after it; zero: none
	stall    func() time.Duration // replaces the measurement of stalls, in tests

	hangLimit time.Duration // replaces the time after which a trial is abandoned, in tests
	pace      pace          // zero if it was not measured
	watchdog  *watchdog     // of the case that runs
}

// withDefaults returns the harness with its defaults filled in.
func (h Harness) withDefaults() Harness {
	h.Dir = cmp.Or(h.Dir, os.Getenv("DISTMUTEX_CONFORMANCE_DIR"))
	if h.Seed == 0 {
		h.Seed, _ = strconv.ParseUint(os.Getenv("DISTMUTEX_CONFORMANCE_SEED"), 10, 64)
	}
	h.Seed = cmp.Or(h.Seed, rand.Uint64N(1_000_000_000)+1)
	h.Term = cmp.Or(h.Term, short)
	h.watchdog = new(watchdog)
	return h
}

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
	r.report.end(t, h)
}

// check is one case.
type check struct {
	id   string // group/name
	law  int
	rule string // what is checked, in one sentence
	needs
	run func(*trial)
}

// checks is the table.
func checks() []check {
	return slices.Concat(
		termChecks, // first: if no term ends, the other cases that need that are skipped
		exclusionChecks, keyChecks, acquireChecks, renewChecks, releaseChecks,
		tokenChecks, raiseChecks, inputChecks, errorChecks, cancelChecks, waitChecks, queueChecks, historyChecks,
		inspectChecks, revokeChecks, transferChecks, parkChecks, listChecks, batchChecks, shareChecks,
		lostChecks, unavailableChecks, lateChecks, overtakenChecks, requestChecks, slowChecks, cutChecks, endingChecks,
		receiptChecks, deniedChecks, inFlightChecks, recoveryChecks, outageChecks,
		longestChecks, // last: a clock that is weeks ahead ends all other leases
	)
}

// cases returns the table, with the cases that the harness asks for.
func (h Harness) cases() []check {
	if h.Progress {
		return append(checks(), progressChecks()...)
	}
	return checks()
}
