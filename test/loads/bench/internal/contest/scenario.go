package contest

import (
	"fmt"
	"slices"
	"time"
)

// scenario is one measurement of several peers.
type scenario struct {
	name, title    string
	deployment     string   // set only under an open load
	peers          []string // ratios are relative to the first peer
	servers        int
	linkDelay      time.Duration // added to each round trip
	processes      int
	traffic        traffic          // the calls of one round, under an open load
	minRoundLength time.Duration    // set if rounds have to be longer than usual
	job            jobSpec          // what each process does
	fault          func(*serverSet) // strikes the first server after the warm-up
	columns        []column
}

var (
	singleServerPeers = []string{barePeer, redsyncPeer, redislockPeer, rueidisPeer, distmutexPeer, distmutexNewPeer}
	libraryPeers      = []string{redsyncPeer, redsyncPeer + tunedSuffix, redislockPeer, redislockPeer + tunedSuffix, rueidisPeer}

	// concurrentPeers lists the peers for scenarios in which a process has several requests in
	// flight.
	concurrentPeers = append(allTunings(redsyncPeer, redislockPeer), rueidisPeer)

	contendingPeers = append(slices.Clone(libraryPeers), distmutexPeer, distmutexLingerPeer)
	quorumPeers     = []string{barePeer, redsyncPeer, redsyncPeer + tunedSuffix, distmutexPeer}

	cycleColumns   = []column{rateColumn, rateRatioColumn, commandsColumn, clientCPUColumn, serverCPUColumn, allocsColumn, allocBytesColumn}
	contendColumns = []column{rateColumn, rateRatioColumn, commandsColumn, serverReadsColumn, clientCPUColumn, serverCPUColumn, fairnessColumn, longestWaitColumn}
	nodeColumns    = []column{rateColumn, rateRatioColumn, commandsColumn, clientCPUColumn, serverCPUColumn, cycleMedianColumn, cycleP99Column, slowestCycleColumn, firstCycleColumn}
)

// These delays model a round trip within a data centre, and one between its zones.
const (
	sameZoneDelay  = 200 * time.Microsecond
	crossZoneDelay = time.Millisecond
)

// contendedRoundLength is the minimum length of a round with contention: twice the longest retry
// delay of any polling library.
const contendedRoundLength = 500 * time.Millisecond

var (
	oneGoroutine = scenario{name: "one", title: "1 goroutine, free key", peers: singleServerPeers, servers: 1, processes: 1,
		job: jobSpec{Job: "cycles", Clients: 1, Goroutines: 1, Samples: true, Patient: true}, columns: append(slices.Clone(cycleColumns), cycleMedianColumn, cycleP99Column)}
	distinctKeys = scenario{name: "distinct", title: "1 goroutine, distinct keys", peers: slices.Concat(concurrentPeers, []string{rueidisPeer + tunedSuffix, distmutexPeer, distmutexAsyncPeer}), servers: 1, processes: 1,
		job: jobSpec{Job: "cycles", Clients: 1, Goroutines: 1, Distinct: true, Patient: true}, columns: cycleColumns}
	freeKeys = scenario{name: "free", title: "64 goroutines, 64 free keys", peers: slices.Concat([]string{barePeer}, concurrentPeers, []string{distmutexPeer, distmutexNewPeer, distmutexUnshardedPeer}), servers: 1, processes: 1,
		job: jobSpec{Job: "cycles", Clients: 1, Goroutines: 64, OwnKeys: true, Patient: true}, columns: cycleColumns}
	eightProcesses = scenario{name: "processes", title: "8 processes, one key", peers: contendingPeers, servers: 1, processes: 8, minRoundLength: contendedRoundLength,
		job: jobSpec{Job: "cycles", Clients: 1, Goroutines: 1}, columns: contendColumns}
)

// withLink returns a copy of the scenario in which a proxy adds the given latency to each server.
func (sc scenario) withLink(link time.Duration) scenario {
	ms := micros(link) / 1000
	sc.name, sc.title, sc.linkDelay = fmt.Sprintf("%s-%gms", sc.name, ms), fmt.Sprintf("%s, over %g ms", sc.title, ms), link
	return sc
}

// withTopology converts a single-server scenario to sentinels or a cluster. It leaves out barePeer
// and the variants Unsharded and Linger, since the single-server scenario already measures them.
func (sc scenario) withTopology(t topology) scenario {
	sc.name = fmt.Sprintf("%s-%s", t, sc.name)
	sc.title = fmt.Sprintf("%s, %s", t, sc.title)
	sc.job.Topology = t
	sc.peers = slices.DeleteFunc(slices.Clone(sc.peers), func(peer string) bool {
		return peer == barePeer || peer == distmutexUnshardedPeer || peer == distmutexLingerPeer
	})
	return sc
}

// onQuorum converts a single-server scenario to three servers in different zones.
func (sc scenario) onQuorum() scenario {
	sc.name = "quorum-" + sc.name
	sc.title = "3 nodes, " + sc.title
	sc.servers = 3
	lingers := slices.Contains(sc.peers, distmutexLingerPeer)
	sc.peers = []string{redsyncPeer, redsyncPeer + tunedSuffix, distmutexPeer}
	if lingers {
		sc.peers = append(sc.peers, distmutexLingerPeer)
	}
	sc.minRoundLength *= 2 // a hand-over takes several round trips
	return sc.withLink(crossZoneDelay)
}

func namesOf(all []scenario) (names []string) {
	for _, sc := range all {
		names = append(names, sc.name)
	}
	return names
}

// findScenario returns the scenario with the given name.
func findScenario(name string) (sc scenario, found bool) {
	i := slices.IndexFunc(scenarios, func(sc scenario) bool { return sc.name == name })
	if i < 0 {
		return scenario{}, false
	}
	return scenarios[i], true
}

// scenarios lists every scenario that the flag -scenario accepts. doc/performance.md shows only
// those that pageScenarios returns.
var scenarios = slices.Concat(usualHoldScenarios, shortHoldScenarios, manyKeyScenarios, sickNodeScenarios, closedLoopScenarios)

var closedLoopScenarios = []scenario{
	oneGoroutine, oneGoroutine.withLink(sameZoneDelay), oneGoroutine.withLink(crossZoneDelay),
	distinctKeys.withLink(sameZoneDelay),
	freeKeys,
	{name: "local", title: "32 goroutines, one key, one process", peers: append(slices.Clone(concurrentPeers), distmutexPeer), servers: 1, processes: 1, minRoundLength: contendedRoundLength,
		job: jobSpec{Job: "cycles", Clients: 1, Goroutines: 32}, columns: contendColumns},
	eightProcesses, eightProcesses.withLink(sameZoneDelay),

	freeKeys.withTopology(sentinelTopology), eightProcesses.withTopology(sentinelTopology),
	freeKeys.withTopology(clusterTopology), eightProcesses.withTopology(clusterTopology),
	oneGoroutine.onQuorum(), eightProcesses.onQuorum(),
	{name: "quorum-free", title: "3 nodes, " + freeKeys.title, peers: append(allTunings(redsyncPeer), distmutexPeer, distmutexUnshardedPeer), servers: 3, processes: 1,
		job: freeKeys.job, columns: cycleColumns},

	{name: "nodes", title: "5 nodes, 1 goroutine, free key", peers: quorumPeers, servers: 5, processes: 1,
		job: oneGoroutine.job, columns: nodeColumns},
	// A Lock may wait a long time for the dead node. So Patient is not set, and the end of the
	// round cancels the Lock.
	{name: "dead1", title: "5 nodes, one dead", peers: quorumPeers, servers: 5, processes: 1, fault: func(s *serverSet) { s.primaries[0].Kill() },
		job: jobSpec{Job: "cycles", Clients: 1, Goroutines: 1, Samples: true}, columns: []column{rateColumn, rateRatioColumn, cycleMedianColumn, cycleP99Column, slowestCycleColumn, firstCycleColumn}},
	{name: "nodes-processes", title: "5 nodes, 16 processes, one key", peers: quorumPeers[1:], servers: 5, processes: 16, minRoundLength: 2 * contendedRoundLength,
		job: eightProcesses.job, columns: contendColumns},

	nativeLockScenario(onPostgres, 1), nativeLockScenario(onPostgres, 8),
	nativeLockScenario(onPostgres, 8).withReaders(1), nativeLockScenario(onPostgres, 32).withReaders(1), nativeLockScenario(onPostgres, 8).withReaders(4),
	nativeLockScenario(onEtcd, 1), nativeLockScenario(onEtcd, 32),
	{name: everyStoreScenario, title: "distmutex on every store, ms", peers: storeNames, columns: storeColumns},
}
