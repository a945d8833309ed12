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
	Processes  int // of this peer
	Clients    int // independent ones in this process, each with connections of its own
	Goroutines int // for each client
	First      int // number of this process's first goroutine among all
	Keys       int // The calls of an open load choose among so many keys.
	OwnKeys    bool
	Distinct   bool // each cycle locks a new key
	Readers    bool // all share the lock
	Patient    bool // the end of a round cancels no Lock, which would cost a connection or leave work for the next round
	Cycles     int  // of a tight loop
	Hold       time.Duration
	Samples    bool   // keep how long each cycle took
	Profile    string // prefix of the profiles' file names; empty for none
	Shared     string // the file by which the processes check each other
}

// key returns the key that a goroutine locks, and its number. Each peer has its own keys, so that
// on shared servers its leftovers can't block another peer.
func (s *jobSpec) key(goroutine int) (string, int) {
	if !s.OwnKeys {
		return s.numberedKey(0), 0
	}
	return s.numberedKey(s.First + goroutine), s.First + goroutine
}

func (s *jobSpec) numberedKey(n int) string { return s.Peer + ":" + itoa(n) }

// isTuned says whether a library has a tuning instead of its defaults.
func (s *jobSpec) isTuned() bool { return isTuned(s.Peer) }

// isGated says whether a library has a tuning for an open load.
func (s *jobSpec) isGated() bool { return strings.Contains(s.Peer, gatedSuffix) }

// formsQueue says whether processes form a queue when a round begins, and finish one by one after its end.
// Only the cycles in between count, since they show the steady state.
func (s *jobSpec) formsQueue() bool { return s.Patient && s.Processes > 1 }

// lockTTL is the term of every lock.
const lockTTL = 8 * time.Second

// roundOrder begins a round in a process, at a moment that all share.
type roundOrder struct {
	At      time.Time
	For     time.Duration // of a closed loop
	Traffic traffic       // of an open load
}

// roundReport is what a process says of a round.
type roundReport struct {
	Workers []workerResult
	Sums    map[string]float64   // add up over processes
	Samples map[string][]float64 // in microseconds
	Err     string
}

// workerResult is one goroutine's round.
type workerResult struct {
	Cycles  int
	Longest float64 // wait, in microseconds
}
