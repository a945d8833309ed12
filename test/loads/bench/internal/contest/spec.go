package contest

import (
	"strings"
	"time"
)

// jobSpec configures one process of a run.
type jobSpec struct {
	Job        string
	Peer       string
	Store      storeKind
	Topology   topology
	Addrs      []string
	Processes  int // the number of processes that run this peer
	Clients    int // clients in this process, each with its own connections
	Goroutines int // goroutines per client
	First      int // the overall index of this process's first goroutine
	Keys       int // the number of keys in an open load
	OwnKeys    bool
	Distinct   bool // each cycle locks a new key
	Readers    bool // all goroutines take read locks

	// Patient lets a Lock finish after the end of a round. Cancelling it would cost a connection,
	// or leave work for the next round.
	Patient bool

	Hold    time.Duration
	Samples bool   // record the duration of each cycle
	Profile string // prefix of the profiles' file names; empty for none
	Shared  string // the memory-mapped file for verifying exclusion
}

// key returns the key that a goroutine locks, and the key's number. Each peer has its own keys, so
// that locks that one peer leaves on a shared server can't block another peer.
func (s *jobSpec) key(goroutine int) (string, int) {
	if !s.OwnKeys {
		return s.numberedKey(0), 0
	}
	return s.numberedKey(s.First + goroutine), s.First + goroutine
}

func (s *jobSpec) numberedKey(n int) string { return s.Peer + ":" + itoa(n) }

// isTuned reports whether the library runs with tuned settings instead of its defaults.
func (s *jobSpec) isTuned() bool { return isTuned(s.Peer) }

// isGated reports whether the library runs behind a gatedClient, which queues goroutines inside the
// process.
func (s *jobSpec) isGated() bool { return strings.Contains(s.Peer, gatedSuffix) }

// failsFast reports whether the library is tuned for a sick node.
func (s *jobSpec) failsFast() bool { return strings.Contains(s.Peer, failFastMark) }

// formsQueue reports whether several processes queue for one lock and finish their waits after the
// round has ended. Cycles while that queue fills or drains are not counted, so that the result
// shows the steady state.
func (s *jobSpec) formsQueue() bool { return s.Patient && s.Processes > 1 }

// lockTTL is the term of every lock.
const lockTTL = 8 * time.Second

// roundRequest tells a child process to run a round. All processes start at the time At.
type roundRequest struct {
	At      time.Time
	For     time.Duration // the duration, for a closed loop
	Traffic traffic       // the calls, for an open load
}

// roundReport holds a child process's results for one round.
type roundReport struct {
	Workers []workerResult
	Sums    map[string]float64   // values that are summed over all processes
	Samples map[string][]float64 // in microseconds
	Err     string
}

// workerResult holds one goroutine's results for a round.
type workerResult struct {
	Cycles  int
	Longest float64 // the longest wait, in microseconds
}
