package conformance

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// Harness says how to make the backend under test, and what it does not promise.
// Only New is required.
type Harness struct {
	// New returns a client of the backend, and registers what has to be closed with t.Cleanup. Each
	// run of a case calls it once, and once more for each client that has to end before the case
	// does. For those, t is the client's own and is not a *testing.T. The store may be new each
	// time, or a server that others use as well, since the keys are unique.
	New func(t testing.TB) backend.Backend

	// Peer returns another client of b's store, as another process would have it: with its own
	// connections and no shared state. If all clients use one store, it does the same as New. If
	// Peer is nil, b plays both parts, and the report says that two clients were not checked.
	Peer func(t testing.TB, b backend.Backend) backend.Backend

	// Around runs a case, and New is called inside it. Set it to testing/synctest.Test to run each
	// case in a bubble, where waiting costs no time. If it is nil, the cases run in parallel in
	// real time, and take half a minute or more.
	Around func(t *testing.T, run func(t *testing.T))

	// These say what the backend lacks. The cases that need it are skipped with a reason. The suite
	// finds out by itself which optional interfaces a backend has.
	Unfenced bool // tokens are zero, or mean nothing
	NoExpiry bool // only Release ends a lease

	// Wakes declares that a Release wakes the waiters, so a slow hand-over fails the test. If it is
	// false, a Waiter that only polls passes, and the report says that it polls.
	Wakes bool

	// Server names what the backend was tested on for the report, such as "PostgreSQL 17.2".
	Server string

	// Faults are what the harness can do to the store and to the network.
	Faults Faults

	// Term is the TTL that a case uses if it has to wait for a lease to expire; zero means 200 ms.
	// Late is how long a key may stay locked after its TTL, since it is safe to free a key late.
	// Both are for servers that count in seconds.
	Term, Late time.Duration

	// Dir is the folder for the report, as text and JSON, and for a picture of each case that
	// fails. If it is empty, DISTMUTEX_CONFORMANCE_DIR names the folder, or nothing is written.
	Dir string

	// Seed chooses the calls of the cases model/…, store/model and history/…, but not their timing.
	// Zero means DISTMUTEX_CONFORMANCE_SEED, or else a new seed. A case that fails prints it.
	Seed uint64

	// ObservedExpiry says that the store has no clock, so each client counts a term from when it
	// first sees the lease, as in Kubernetes' leader election. That is safe, but a process that
	// tries only once never gets a dead holder's key. The cases then let the clients see a lease
	// before they wait for its end, and the stored report says so.
	ObservedExpiry bool

	// Progress adds the cases progress/…, which put sessions of package mutex under load. The
	// report then says how long the lock was idle while callers waited, and whether one of them
	// starved. It requires virtual time (see Around), and takes a few seconds.
	Progress bool
}

func (h Harness) forSuite() suite.Harness {
	return suite.Harness{
		New:            h.New,
		Peer:           h.Peer,
		Around:         h.Around,
		Unfenced:       h.Unfenced,
		NoExpiry:       h.NoExpiry,
		Wakes:          h.Wakes,
		Server:         h.Server,
		Faults:         suite.Faults(h.Faults),
		Term:           h.Term,
		Late:           h.Late,
		Dir:            h.Dir,
		Seed:           h.Seed,
		ObservedExpiry: h.ObservedExpiry,
		Progress:       h.Progress,
	}
}
