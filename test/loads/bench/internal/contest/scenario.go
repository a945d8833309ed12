package contest

import (
	"fmt"
	"slices"
	"time"
)

// scenario is one measurement of several peers.
type scenario struct {
	name, what string
	where      string   // the deployment, under an open load
	peers      []string // ratios are relative to the first
	servers    int
	link       time.Duration // added to each round trip
	processes  int
	traffic    traffic       // of a round, under an open load
	length     time.Duration // of a round, where one has to be longer than the others
	job        spec          // what each process does
	fault      func(*servers)
	columns    []column
}

var (
	onServer   = []string{bare, redsyncPeer, redislockPeer, rueidisPeer, ours, oursNew}
	libraries  = []string{redsyncPeer, redsyncPeer + tuned, redislockPeer, redislockPeer + tuned, rueidisPeer}
	concurrent = append(allTunings(redsyncPeer, redislockPeer), rueidisPeer) // for processes whose requests overlap
	contending = append(slices.Clone(libraries), ours)
	onNodes    = []string{bare, redsyncPeer, redsyncPeer + tuned, ours}
	counted    = []string{bare, redsyncPeer, redislockPeer, ours, oursNew} // rueidislock did not finish under valgrind

	cycleColumns   = []column{rate, perFirst, commands, clientTime, serverTime, allocs, allocBytes}
	contendColumns = []column{rate, perFirst, commands, serverReads, clientTime, serverTime, jain, longest}
	nodeColumns    = []column{rate, perFirst, commands, clientTime, serverTime, median, tail, slowest, first}
)

// instructions is the scenario that counts under valgrind.
const instructions = "instructions"

// The links are a round trip within a data centre, and one between its zones.
const (
	nearLink = 200 * time.Microsecond
	farLink  = time.Millisecond
)

// contendedRound is twice the longest pause of a library that polls.
const contendedRound = 500 * time.Millisecond

var (
	oneGoroutine = scenario{name: "one", what: "1 goroutine, free key", peers: onServer, servers: 1, processes: 1,
		job: spec{Job: "cycles", Clients: 1, Goroutines: 1, Samples: true, Patient: true}, columns: append(slices.Clone(cycleColumns), median, tail)}
	distinctKeys = scenario{name: "distinct", what: "1 goroutine, distinct keys", peers: slices.Concat(concurrent, []string{rueidisPeer + tuned, ours, oursAsync}), servers: 1, processes: 1,
		job: spec{Job: "cycles", Clients: 1, Goroutines: 1, Distinct: true, Patient: true}, columns: cycleColumns}
	freeKeys = scenario{name: "free", what: "64 goroutines, 64 free keys", peers: slices.Concat([]string{bare}, concurrent, []string{ours, oursNew, oursUnsharded}), servers: 1, processes: 1,
		job: spec{Job: "cycles", Clients: 1, Goroutines: 64, OwnKeys: true, Patient: true}, columns: cycleColumns}
	eightProcesses = scenario{name: "processes", what: "8 processes, one key", peers: contending, servers: 1, processes: 8, length: contendedRound,
		job: spec{Job: "cycles", Clients: 1, Goroutines: 1}, columns: contendColumns}
)

// over returns the scenario with a link in front of each server.
func (sc scenario) over(link time.Duration) scenario {
	ms := micros(link) / 1000
	sc.name, sc.what, sc.link = fmt.Sprintf("%s-%gms", sc.name, ms), fmt.Sprintf("%s, over %g ms", sc.what, ms), link
	return sc
}

// on returns a scenario of one server for sentinels or a cluster. It leaves out the bare client and
// Unsharded, which one server shows.
func (sc scenario) on(t topology) scenario {
	sc.name = fmt.Sprintf("%s-%s", t, sc.name)
	sc.what = fmt.Sprintf("%s, %s", t, sc.what)
	sc.job.Topology = t
	sc.peers = slices.DeleteFunc(slices.Clone(sc.peers), func(peer string) bool {
		return peer == bare || peer == oursUnsharded
	})
	return sc
}

// onQuorum returns a scenario of one server for three, in different zones.
func (sc scenario) onQuorum() scenario {
	sc.name = "quorum-" + sc.name
	sc.what = "3 nodes, " + sc.what
	sc.servers = 3
	sc.peers = []string{redsyncPeer, redsyncPeer + tuned, ours}
	sc.length *= 2 // a hand-over takes several round trips
	return sc.over(farLink)
}

func namesOf(all []scenario) (names []string) {
	for _, sc := range all {
		names = append(names, sc.name)
	}
	return names
}

// find returns the scenario with a name.
func find(name string) (sc scenario, found bool) {
	i := slices.IndexFunc(scenarios, func(sc scenario) bool { return sc.name == name })
	if i < 0 {
		return scenario{}, false
	}
	return scenarios[i], true
}

// scenarios are all that -scenario can name. The page shows those of pageScenarios.
var scenarios = slices.Concat(usualHolds, shortHolds, manyKeys, closedLoops)

var closedLoops = []scenario{
	oneGoroutine, oneGoroutine.over(nearLink), oneGoroutine.over(farLink),
	distinctKeys.over(nearLink),
	freeKeys,
	{name: "local", what: "32 goroutines, one key, one process", peers: append(slices.Clone(concurrent), ours), servers: 1, processes: 1,
		job: spec{Job: "cycles", Clients: 1, Goroutines: 32}, columns: contendColumns},
	eightProcesses, eightProcesses.over(nearLink),
	{name: instructions, what: "instructions of a free cycle", peers: counted,
		job: spec{Job: "tight"}, columns: []column{clientInstructions, serverInstructions}},

	freeKeys.on(sentinels), eightProcesses.on(sentinels),
	freeKeys.on(cluster), eightProcesses.on(cluster),
	oneGoroutine.onQuorum(), eightProcesses.onQuorum(),

	{name: "nodes", what: "5 nodes, 1 goroutine, free key", peers: onNodes, servers: 5, processes: 1,
		job: oneGoroutine.job, columns: nodeColumns},
	// This job is not patient, since a Lock may wait for the dead node for long.
	{name: "dead1", what: "5 nodes, one dead", peers: onNodes, servers: 5, processes: 1, fault: func(s *servers) { s.all[0].Kill() },
		job: spec{Job: "cycles", Clients: 1, Goroutines: 1, Samples: true}, columns: []column{rate, perFirst, median, tail, slowest, first}},
	{name: "nodes-processes", what: "5 nodes, 16 processes, one key", peers: onNodes[1:], servers: 5, processes: 16, length: 2 * contendedRound,
		job: eightProcesses.job, columns: contendColumns},

	besideOwnLock(onPostgres, 1), besideOwnLock(onPostgres, 8),
	besideOwnLock(onPostgres, 8).reading(1), besideOwnLock(onPostgres, 32).reading(1), besideOwnLock(onPostgres, 8).reading(4),
	besideOwnLock(onEtcd, 1), besideOwnLock(onEtcd, 32),
	{name: everyStore, what: "distmutex on every store, ms", peers: storeNames, columns: storeColumns},
}
