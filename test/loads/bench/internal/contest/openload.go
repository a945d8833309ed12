package contest

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"
)

// openLink is the round trip that the links add under an open load on one key.
const openLink = 500 * time.Microsecond

var (
	tunedRedsync  = []string{redsyncPeer + gated, redsyncPeer + relaxed}
	tunedForCalls = append(slices.Clone(tunedRedsync), redislockPeer+gated, rueidisPeer+gated)

	openColumns = []column{waitMedian, waitTail, failedCalls, requestsEach, handOver, clientTime, serverTime}

	// To save time, no library runs with its defaults under the short holds.
	usualHolds = withDefaults(onEachDeployment(5*time.Millisecond, traffic{Calls: 250, PerSecond: 100}))
	shortHolds = onEachDeployment(time.Millisecond, traffic{Calls: 330, PerSecond: 330})

	nearManyKeys = onManyKeys(time.Millisecond)
	manyKeys     = slices.Concat(nearManyKeys, onManyKeys(5*time.Millisecond))
)

// withDefaults adds redsync with its defaults to each scenario, and redislock to the first.
func withDefaults(loads []scenario) []scenario {
	for i := range loads {
		loads[i].peers = append(loads[i].peers, redsyncPeer)
	}
	loads[0].peers = append(loads[0].peers, redislockPeer)
	return loads
}

// onManyKeys returns scenarios in which calls arrive at random in two processes, and seldom collide.
func onManyKeys(link time.Duration) []scenario {
	round := traffic{Calls: 600, PerSecond: 600}
	on := func(name, where string, servers int, libraries ...string) scenario {
		where = fmt.Sprintf("%s, over %d ms", where, link.Milliseconds())
		return scenario{
			name:    fmt.Sprintf("%s-%v", name, link),
			what:    "many keys, " + where,
			where:   where,
			servers: servers, link: link, processes: 2, traffic: round, length: round.length(),
			peers:   append([]string{idealPeer, ours}, libraries...),
			job:     spec{Job: "calls", Topology: independent, Clients: 1, Goroutines: 1, Keys: 600, Hold: 20 * time.Millisecond},
			columns: openColumns,
		}
	}
	return withDefaults([]scenario{
		on("keys", "one server", 1, redsyncPeer+gated, redislockPeer+gated, rueidisPeer+gated),
		on("keys-quorum", "quorum of three", 3, redsyncPeer+gated),
	})
}

// onEachDeployment returns scenarios in which calls for one key arrive at random in eight processes.
func onEachDeployment(hold time.Duration, round traffic) []scenario {
	on := func(name, where string, t topology, servers int, libraries []string) scenario {
		return scenario{
			name:    fmt.Sprintf("%s-%v", name, hold),
			what:    fmt.Sprintf("%s, holds of %d ms", where, hold.Milliseconds()),
			where:   where,
			servers: servers, link: openLink, processes: 8, traffic: round, length: round.length(),
			peers:   append([]string{idealPeer, ours}, libraries...),
			job:     spec{Job: "calls", Topology: t, Clients: 1, Goroutines: 1, Keys: 1, Hold: hold},
			columns: openColumns,
		}
	}
	return []scenario{
		on("open", "one server", independent, 1, tunedForCalls),
		on("open-sentinels", "sentinels", sentinels, 1, tunedForCalls),
		on("open-cluster", "cluster", cluster, 1, tunedForCalls),
		on("open-quorum", "quorum of three", independent, 3, tunedRedsync),
	}
}

// isOpen says whether calls arrive on their own. In a closed loop, each call follows the last one.
func (sc scenario) isOpen() bool { return sc.traffic.Calls > 0 }

// openTurn is one round of each peer under an open load. Each round has other calls, or a single
// burst would decide the 99th percentile of all rounds.
func openTurn(ctx context.Context, s settings, sc scenario, fleets []*fleet, n int, raw io.Writer) error {
	round := sc.traffic
	round.Seed = uint64(n)
	if n == 0 {
		round.Calls = max(round.Calls/5, 1) // enough to connect, and to load the scripts
	} else if err := s.keep(raw, idealRound(sc, round, n)); err != nil {
		return err
	}
	for _, f := range fleets {
		f.traffic = round
	}
	return turn(ctx, s, fleets, n, raw)
}

// idealRound computes the record of the ideal lock.
func idealRound(sc scenario, round traffic, n int) record {
	r := record{Scenario: sc.name, Peer: idealPeer, Round: n, When: time.Now().UTC(), Load: loadAverage()}
	r.fill(report{
		Workers: []worker{{Cycles: round.Calls}},
		Sums:    map[string]float64{"seconds": round.length().Seconds(), "requests": float64(2 * round.Calls)},
		Samples: map[string][]float64{"wait": idealWaits(round.arrivals(sc.processes, sc.job.Keys), sc.job.Hold, sc.link)},
	}, info{}, delays{})
	return r
}
