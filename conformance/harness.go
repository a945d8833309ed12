package conformance

import (
	"cmp"
	"math/rand/v2"
	"os"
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

// pace is what the time of a run depends on, besides the harness.
type pace struct {
	call    time.Duration // the usual time of a call
	clients time.Duration // to make the clients of a case, and for their first use
	lacks   needs         // the cases that need one of these end at once
}

func (h Harness) pastDeadline() bool { return !h.deadline.IsZero() && !time.Now().Before(h.deadline) }

// caseBudget returns the time after which the context of a trial ends. No case makes a thousand calls in a row.
func (h Harness) caseBudget() time.Duration { return budget + 100*h.Term + 1000*h.pace.call }
