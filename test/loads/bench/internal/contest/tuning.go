package contest

import (
	"math/rand/v2"
	"runtime"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// A library's name may end with a tuning. None is best everywhere, so a scenario runs each one that
// can matter in it, and the page shows the fastest. The tables of waits show every tuning.
const (
	// tuned means a pause of tunedPause between tries, a connection for each goroutine, redsync's
	// WithFailFast, and on distinct keys an unlock in a goroutine.
	tuned = "/tuned"

	// The others add go-redis's AutoPipeline, in each of its modes.
	pipelined = tuned + "+pipeline"
	duplex    = tuned + "+duplex"
	unordered = tuned + "+unordered"

	// gated is for an open load: a gate in each process, and random pauses of up to tunedPause. It lacks
	// WithFailFast, which gains nothing where all nodes are equally near.
	gated = tuned + "+gate"

	// relaxed has pauses of up to relaxedPause instead. A refused try of redsync sends two requests to
	// each node, so short pauses can use up the processor.
	relaxed = gated + "+relaxed"

	relaxedPause = 5 * time.Millisecond
	tunedPause   = time.Millisecond
)

// randomPause keeps processes that poll from falling into step. Go rounds the sleep of an idle
// process up to whole milliseconds, so a pause just above tunedPause would be twice as long.
func (s *spec) randomPause() time.Duration {
	if strings.HasSuffix(s.Peer, relaxed) {
		return 1 + rand.N(relaxedPause)
	}
	return 1 + rand.N(tunedPause)
}

var tunings = []string{tuned, pipelined, duplex, unordered}

// allTunings returns each library with its defaults, and with every tuning.
func allTunings(libraries ...string) (peers []string) {
	for _, library := range libraries {
		peers = append(peers, library)
		for _, tuning := range tunings {
			peers = append(peers, library+tuning)
		}
	}
	return peers
}

func isTuned(peer string) bool { return strings.Contains(peer, tuned) }

// untuned returns a peer's name without its tuning.
func untuned(peer string) string {
	library, _, _ := strings.Cut(peer, tuned)
	return library
}

// label returns a peer's name for the page. Every tuning is called "tuned" there, except relaxed.
func label(peer string) string {
	switch {
	case strings.HasSuffix(peer, relaxed):
		return untuned(peer) + "/relaxed"
	case isTuned(peer):
		return untuned(peer) + tuned
	}
	return peer
}

// dialAll returns the clients of a peer: several for a quorum, and else one.
func dialAll(s *spec) []goredis.UniversalClient {
	poolSize := 0
	if s.tuned() {
		poolSize = max(s.Goroutines, 10*runtime.GOMAXPROCS(0)) // at least the default
	}
	return s.Topology.clients(s.Addrs, poolSize)
}

// autoPipeline returns c behind the AutoPipeline of the peer's tuning, if that has one. It ends with c.
func autoPipeline(s *spec, c goredis.UniversalClient) (goredis.UniversalClient, error) {
	o := goredis.DefaultBlockingAutoPipelineOptions()
	switch strings.TrimPrefix(s.Peer, untuned(s.Peer)) {
	case pipelined:
	case duplex:
		o.FullDuplex = true
	case unordered:
		o.Unordered = true
		o.MaxConcurrentBatches = 3 // as many as distmutex has in flight
	default:
		return c, nil
	}
	return c.AutoPipelineWithOptions(o)
}
