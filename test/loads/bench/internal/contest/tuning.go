package contest

import (
	"math/rand/v2"
	"runtime"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// A library's peer name may end with a suffix that selects a tuning. No tuning is best everywhere,
// so a scenario runs each tuning that can matter in it, and the page shows the fastest. The tables
// of waits show each tuning that has the best median or 99th percentile of its library.
const (
	// tunedSuffix selects a pause of tunedPause between attempts, one connection per goroutine, and
	// redsync's WithFailFast. If each cycle locks a new key, Unlock also runs in the background.
	tunedSuffix = "/tuned"

	// These three tunings add go-redis's AutoPipeline, each in one of its modes.
	pipelineSuffix  = tunedSuffix + "+pipeline"
	duplexSuffix    = tunedSuffix + "+duplex"
	unorderedSuffix = tunedSuffix + "+unordered"

	// gatedSuffix selects the tuning for calls that arrive at random: a gatedClient in each
	// process, and random retry delays of up to tunedPause. It omits redsync's WithFailFast, which
	// gains nothing if all nodes have the same latency.
	gatedSuffix = tunedSuffix + "+gate"

	// slowRetrySuffix is like gatedSuffix, but pauses for up to slowRetryPause between attempts.
	// Short pauses can saturate the CPU, since each refused attempt of redsync sends two requests
	// to each node.
	slowRetrySuffix = gatedSuffix + "+relaxed"

	// These two tunings are for redsync beside a sick node. They add WithFailFast and the times of
	// failFastLimit, on clients that keep to a time-out and repeat nothing.
	failFastSuffix          = gatedSuffix + failFastMark
	failFastSlowRetrySuffix = slowRetrySuffix + failFastMark
	failFastMark            = "+failfast"

	slowRetryPause = 5 * time.Millisecond
	tunedPause     = time.Millisecond
)

// failFastLimit returns both the time-out for a node and the longest pause, beside a sick node. A
// split vote keeps a node for one time-out, so with shorter pauses the rivals keep splitting. Each
// time-out costs a connection, so much shorter ones overload the links, also for the next peer.
func (s *jobSpec) failFastLimit() time.Duration {
	if strings.Contains(s.Peer, slowRetrySuffix) {
		return 50 * time.Millisecond
	}
	return 20 * time.Millisecond
}

// randomPause returns a random retry delay, so that polling processes don't synchronize. For most
// tunings the delay is at most tunedPause, 1 ms. A slightly longer delay would last 2 ms, because
// Go rounds an idle process's sleep up to whole milliseconds.
func (s *jobSpec) randomPause() time.Duration {
	if s.failsFast() {
		return 1 + rand.N(s.failFastLimit())
	}
	if strings.Contains(s.Peer, slowRetrySuffix) {
		return 1 + rand.N(slowRetryPause)
	}
	return 1 + rand.N(tunedPause)
}

var tunings = []string{tunedSuffix, pipelineSuffix, duplexSuffix, unorderedSuffix}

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

func isTuned(peer string) bool { return strings.Contains(peer, tunedSuffix) }

// withoutTuning returns a peer's name without its tuning.
func withoutTuning(peer string) string {
	library, _, _ := strings.Cut(peer, tunedSuffix)
	return library
}

// peerLabel returns a peer's name as the page shows it: slowRetrySuffix becomes "/relaxed", and
// every other tuning becomes "/tuned".
func peerLabel(peer string) string {
	switch {
	case strings.Contains(peer, slowRetrySuffix):
		return withoutTuning(peer) + "/relaxed"
	case isTuned(peer):
		return withoutTuning(peer) + tunedSuffix
	}
	return peer
}

// dialAll returns a peer's Redis clients: several for a quorum, otherwise a single client.
func dialAll(s *jobSpec) []goredis.UniversalClient {
	if s.failsFast() {
		return failFastClients(s.Addrs)
	}
	poolSize := 0
	if s.isTuned() {
		poolSize = max(s.Goroutines, 10*runtime.GOMAXPROCS(0)) // at least the default
	}
	return s.Topology.clients(s.Addrs, poolSize)
}

// failFastClients returns clients that spend little time on a sick node. By default, go-redis
// ignores the deadline of a context while it reads, and so redsync's time-out too.
func failFastClients(addrs []string) (all []goredis.UniversalClient) {
	for _, addr := range addrs {
		all = append(all, goredis.NewClient(&goredis.Options{Addr: addr, ContextTimeoutEnabled: true, MaxRetries: -1, DialerRetries: 1}))
	}
	return all
}

// autoPipeline wraps c in an AutoPipeline if the peer's tuning uses one. Closing c also ends the
// pipeline.
func autoPipeline(s *jobSpec, c goredis.UniversalClient) (goredis.UniversalClient, error) {
	o := goredis.DefaultBlockingAutoPipelineOptions()
	switch strings.TrimPrefix(s.Peer, withoutTuning(s.Peer)) {
	case pipelineSuffix:
	case duplexSuffix:
		o.FullDuplex = true
	case unorderedSuffix:
		o.Unordered = true
		o.MaxConcurrentBatches = 3 // as many as distmutex has in flight
	default:
		return c, nil
	}
	return c.AutoPipelineWithOptions(o)
}
