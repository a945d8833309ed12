package contest

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// farNodeDelay is the round trip to a node in another region.
const farNodeDelay = 70 * time.Millisecond

// sickNodeScenarios repeats the open loads of a healthy quorum beside one sick node. Their
// rates are a quarter of the usual ones, at which a polling lock would only show its overload.
var sickNodeScenarios = slices.Concat(
	besideSickNode("open", "one key", quorumScenarioOf(usualHoldScenarios), traffic{Calls: 100, PerSecond: 25}),
	besideSickNode("keys", "many keys", quorumScenarioOf(nearManyKeyScenarios), traffic{Calls: 300, PerSecond: 150}),
)

func quorumScenarioOf(loads []scenario) scenario {
	return loads[slices.IndexFunc(loads, func(sc scenario) bool { return sc.servers > 1 })]
}

// besideSickNode returns a copy of the scenario for each way in which its first node falls sick.
func besideSickNode(prefix, load string, healthy scenario, round traffic) []scenario {
	with := func(name, state string, fault func(*serverSet)) scenario {
		sc := healthy
		sc.name = prefix + "-" + name
		sc.deployment = "quorum with a node " + state
		sc.title = load + ", " + state
		sc.fault = fault
		sc.traffic = round
		sc.minRoundLength = round.duration()
		sc.peers = []string{distmutexPeer, redsyncPeer + failFastSuffix, redsyncPeer + failFastSlowRetrySuffix}
		// On many keys, a round of untuned redsync would last for half a minute.
		if sc.job.Keys == 1 {
			sc.peers = append(sc.peers, redsyncPeer)
		}
		sc.columns = []column{waitMedianColumn, waitP99Column, failedCallsColumn}
		return sc
	}
	return []scenario{
		with("dead", "dead", func(s *serverSet) {
			s.links[0].listener.Close() // so that clients are refused, as they are without a link
			s.primaries[0].Kill()
		}),
		with("frozen", "frozen", func(s *serverSet) {
			s.links[0].frozen.Store(true)
			s.primaries[0].Freeze()
		}),
		with("far", fmt.Sprintf("%d ms away", farNodeDelay.Milliseconds()), func(s *serverSet) {
			s.links[0].delay.Store(int64(farNodeDelay))
		}),
	}
}

// sickNodeTable is like waitTable, but has no requests, which a link to a sick node can't count. It
// gives the failed calls as a share, since a very slow peer runs fewer rounds.
func sickNodeTable(a results) string {
	var rows strings.Builder
	for _, sc := range sickNodeScenarios {
		where := "**" + sc.title + "**"
		for _, peer := range a.peersWorthARow(sc) {
			writeRow(&rows, []string{
				where,
				rowLabel(peer),
				a.waitPercentile(sc.name, peer, p50).withRange(),
				a.waitPercentile(sc.name, peer, p99).withRange(),
				formatRounded(a.failedPercent(sc.name, peer)),
			})
			where = ""
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	var head strings.Builder
	writeRow(&head, []string{"", "lock", waitMedianColumn.heading, waitP99Column.heading, "failed calls, %"})
	return head.String() + "|---|---|--:|--:|--:|\n" + rows.String() + "\n" + a.describeRounds(namesOf(sickNodeScenarios))
}

func (a results) failedPercent(scenario, peer string) float64 {
	calls := 0
	for _, r := range a[scenario][peer] {
		calls += len(r.Waits)
	}
	return 100 * sum(a.values(scenario, peer, failedCallsColumn.key)) / float64(calls)
}
