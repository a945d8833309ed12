package contest

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"
)

// openLoadLinkDelay is the simulated round-trip time in the scenarios where calls for one key
// arrive at random.
const openLoadLinkDelay = 500 * time.Microsecond

var (
	tunedRedsyncPeers  = []string{redsyncPeer + gatedSuffix, redsyncPeer + slowRetrySuffix}
	tunedOpenLoadPeers = append(slices.Clone(tunedRedsyncPeers), redislockPeer+gatedSuffix, rueidisPeer+gatedSuffix)

	openLoadColumns = []column{waitMedianColumn, waitP99Column, failedCallsColumn, requestsPerLockColumn, handOverColumn, clientCPUColumn, serverCPUColumn}

	// To save time, shortHoldScenarios leaves out the untuned libraries.
	usualHoldScenarios = withUntunedPeers(onEachDeployment(5*time.Millisecond, traffic{Calls: 250, PerSecond: 100}))
	shortHoldScenarios = onEachDeployment(time.Millisecond, traffic{Calls: 330, PerSecond: 330})

	nearManyKeyScenarios = onManyKeys(time.Millisecond)
	manyKeyScenarios     = slices.Concat(nearManyKeyScenarios, onManyKeys(5*time.Millisecond))
)

// withUntunedPeers adds redsync with its defaults to each scenario, and redislock to the first.
func withUntunedPeers(loads []scenario) []scenario {
	for i := range loads {
		loads[i].peers = append(loads[i].peers, redsyncPeer)
	}
	loads[0].peers = append(loads[0].peers, redislockPeer)
	return loads
}

// onManyKeys returns scenarios in which calls arrive at random in two processes, and seldom
// collide.
func onManyKeys(link time.Duration) []scenario {
	round := traffic{Calls: 600, PerSecond: 600}
	on := func(name, where string, servers int, libraries ...string) scenario {
		where = fmt.Sprintf("%s, over %d ms", where, link.Milliseconds())
		return scenario{
			name:       fmt.Sprintf("%s-%v", name, link),
			title:      "many keys, " + where,
			deployment: where,
			servers:    servers, linkDelay: link, processes: 2, traffic: round, minRoundLength: round.duration(),
			peers:   append([]string{idealPeer, distmutexPeer}, libraries...),
			job:     jobSpec{Job: "calls", Topology: independentTopology, Clients: 1, Goroutines: 1, Keys: 600, Hold: 20 * time.Millisecond},
			columns: openLoadColumns,
		}
	}
	return withUntunedPeers([]scenario{
		on("keys", "one server", 1, redsyncPeer+gatedSuffix, redislockPeer+gatedSuffix, rueidisPeer+gatedSuffix),
		on("keys-quorum", "quorum of three", 3, redsyncPeer+gatedSuffix),
	})
}

// onEachDeployment returns scenarios in which calls for one key arrive at random in eight
// processes.
func onEachDeployment(hold time.Duration, round traffic) []scenario {
	on := func(name, where string, t topology, servers int, libraries []string) scenario {
		return scenario{
			name:       fmt.Sprintf("%s-%v", name, hold),
			title:      fmt.Sprintf("%s, holds of %d ms", where, hold.Milliseconds()),
			deployment: where,
			servers:    servers, linkDelay: openLoadLinkDelay, processes: 8, traffic: round, minRoundLength: round.duration(),
			peers:   append([]string{idealPeer, distmutexPeer}, libraries...),
			job:     jobSpec{Job: "calls", Topology: t, Clients: 1, Goroutines: 1, Keys: 1, Hold: hold},
			columns: openLoadColumns,
		}
	}
	return []scenario{
		on("open", "one server", independentTopology, 1, tunedOpenLoadPeers),
		on("open-sentinels", "sentinels", sentinelTopology, 1, tunedOpenLoadPeers),
		on("open-cluster", "cluster", clusterTopology, 1, tunedOpenLoadPeers),
		on("open-quorum", "quorum of three", independentTopology, 3, tunedRedsyncPeers),
	}
}

// isOpenLoad reports whether calls arrive on a schedule, even while earlier calls still wait. In a
// closed loop, each call starts only when the previous one has ended.
func (sc scenario) isOpenLoad() bool { return sc.traffic.Calls > 0 }

// runOpenLoadRound runs round n of an open load for each peer. Each round draws new arrival times.
// Otherwise the same burst of calls would recur in every round, and decide the overall 99th
// percentile.
func runOpenLoadRound(ctx context.Context, s settings, sc scenario, fleets []*fleet, n int, raw io.Writer) error {
	round := sc.traffic
	round.Seed = uint64(n)
	if n == 0 {
		// Round 0 is a warm-up. It needs only enough calls to connect and to load the scripts.
		round.Calls = max(round.Calls/5, 1)
	} else if err := s.saveRecord(raw, idealRound(sc, round, n)); err != nil {
		return err
	}
	for _, f := range fleets {
		f.traffic = round
	}
	return runRound(ctx, s, fleets, n, raw)
}

// idealRound computes the record of the ideal lock.
func idealRound(sc scenario, round traffic, n int) roundRecord {
	r := roundRecord{Scenario: sc.name, Peer: idealPeer, Round: n, When: time.Now().UTC(), Load: loadAverage()}
	r.fill(roundReport{
		Workers: []workerResult{{Cycles: round.Calls}},
		Sums:    map[string]float64{"seconds": round.duration().Seconds(), "requests": float64(2 * round.Calls)},
		Samples: map[string][]float64{"wait": idealWaits(round.arrivals(sc.processes, sc.job.Keys), sc.job.Hold, sc.linkDelay)},
	}, serverStats{}, linkDelays{})
	return r
}
