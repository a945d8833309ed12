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
	// New returns a client of the backend, and registers its cleanup with t.Cleanup. Each run of a
	// case calls New once, and again for each client that must be closed before the case ends. Such
	// a client gets its own t, which is not a *testing.T. The store may be new each time, or a
	// server that others use as well, since the suite's keys are unique.
	New func(t testing.TB) backend.Backend

	// Peer returns another client of b's store, with its own connections and no shared state, like
	// a client in another process. If all clients use one store, Peer does the same as New. If Peer
	// is nil, b acts as both clients, and the report says that two clients were not checked.
	//
	// For a cas.Store, one case calls Peer again, and closes that client before the case ends. Like
	// such a client of New, it gets its own t. Its cleanup should leave the store's records alone.
	Peer func(t testing.TB, b backend.Backend) backend.Backend

	// Around wraps each run of a case, including its call of New. For a store in memory, set it
	// to testing/synctest.Test to run each case in virtual time, where waiting takes no real time.
	// If it is nil, the cases run in parallel in real time, and take half a minute or more.
	Around func(t *testing.T, run func(t *testing.T))

	// Unfenced and NoExpiry declare features that the backend lacks. Cases that need those features
	// are skipped with a reason. The suite detects a backend's optional interfaces by itself.
	// NoExpiry does not allow a lease to end within its TTL because its client is cut off.
	Unfenced bool // tokens are zero, or mean nothing
	NoExpiry bool // only Release ends a lease

	// Wakes declares that a Release wakes the waiters, so a slow hand-over fails the test. If it is
	// false, a Waiter that only polls passes, and the report says that it polls.
	Wakes bool

	// Server is the name of the tested server, to show in the report, such as "PostgreSQL 17.2".
	Server string

	// Faults are what the harness can do to the store and to the network.
	Faults Faults

	// Term is the TTL that a case uses if it has to wait for a lease to expire; zero means 200 ms.
	// Late is how long a key may stay locked after its TTL, since it is safe to free a key late.
	// Both are for servers that count in seconds.
	Term, Late time.Duration

	// Dir is the folder for the report, as text and JSON, and for a picture of each failed case.
	// The default is $DISTMUTEX_CONFORMANCE_DIR. If both are empty, nothing is written.
	Dir string

	// Seed selects the calls of the cases model/…, store/model and history/…, but not their timing.
	// Zero means DISTMUTEX_CONFORMANCE_SEED, or else a new seed. A failing case prints the seed.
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
