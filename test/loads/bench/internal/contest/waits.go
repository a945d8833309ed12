package contest

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// The tables show these percentiles of the wait.
const (
	p50 = 0.5
	p99 = 0.99
)

// waitPercentile returns a percentile of a peer's waits for the lock, in ms: for example the 99th
// if share is 0.99. It pools the calls of all rounds.
func (a results) waitPercentile(scenario, peer string, share float64) figure {
	var pooled, ofRounds []float64
	for _, r := range a[scenario][peer] {
		if len(r.Waits) > 0 {
			pooled = append(pooled, r.Waits...)
			ofRounds = append(ofRounds, percentile(r.Waits, share)/1000)
		}
	}
	return figure{percentile(pooled, share) / 1000, quantile(ofRounds, 0), quantile(ofRounds, 1), a.failed(scenario, peer)}
}

// bestTuned returns the tuned library with the shortest wait at the given percentile. If a tuned
// library has failed, it returns that library instead, since a comparison with the next best might
// flatter distmutex.
func (a results) bestTuned(sc scenario, share float64) (best string) {
	least := math.Inf(1)
	for _, peer := range a.peers(sc) {
		if !isTuned(peer) {
			continue
		}
		wait := a.waitPercentile(sc.name, peer, share)
		if wait.failed {
			return peer
		}
		if wait.value < least {
			best, least = peer, wait.value
		}
	}
	return best
}

// waitTable returns a table with a row for each scenario and peer, and a note on how the waits were
// measured. It returns "" if there are no results.
func (a results) waitTable(loads []scenario) string {
	var rows strings.Builder
	for i, sc := range loads {
		where := "**" + sc.deployment + "**"
		for _, peer := range a.peersWorthARow(sc) {
			if peer == idealPeer && i > 0 && sc.linkDelay == loads[i-1].linkDelay {
				continue // the ideal lock is the same on every deployment
			}
			writeRow(&rows, append([]string{where, rowLabel(peer)}, a.waitCells(sc.name, peer)...))
			where = ""
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	var head strings.Builder
	writeRow(&head, []string{"", "lock", waitMedianColumn.heading, waitP99Column.heading, failedCallsColumn.heading, requestsPerLockColumn.heading})
	return head.String() + "|---|---|--:|--:|--:|--:|\n" + rows.String() + "\n" + a.describeRounds(namesOf(loads))
}

// peersWorthARow returns the peers that have results. It leaves out a tuning if another tuning of
// the same library has both a shorter median and a shorter 99th percentile.
func (a results) peersWorthARow(sc scenario) []string {
	return slices.DeleteFunc(a.peers(sc), func(peer string) bool {
		return slices.ContainsFunc(a.peers(sc), func(other string) bool {
			isShorter := func(share float64) bool {
				return a.waitPercentile(sc.name, other, share).value < a.waitPercentile(sc.name, peer, share).value
			}
			sameLibrary := withoutTuning(peer) == withoutTuning(other)
			return sameLibrary && isTuned(peer) && isTuned(other) && isShorter(p50) && isShorter(p99)
		})
	})
}

func rowLabel(peer string) string {
	if peer == distmutexPeer {
		return "**" + peer + "**"
	}
	return peerLabel(peer)
}

func (a results) waitCells(scenario, peer string) []string {
	if a.failed(scenario, peer) {
		return []string{failedCell, failedCell, "–", "–"}
	}
	return []string{
		a.waitPercentile(scenario, peer, p50).withRange(),
		a.waitPercentile(scenario, peer, p99).withRange(),
		formatRounded(sum(a.values(scenario, peer, failedCallsColumn.key))),
		fmt.Sprintf("%.1f", a.median(scenario, peer, requestsPerLockColumn).value),
	}
}

// readmeRows returns the rows of the README's table that can be rewritten. A row needs the results
// of its whole table in doc/performance.md, so that a partial run never updates the README alone.
func (a results) readmeRows() (rows [][]string) {
	add := func(title string, table []scenario, shown scenario) {
		if a.has(namesOf(table)...) {
			rows = append(rows, a.readmeRow(title, shown))
		}
	}
	frozen, _ := findScenario("open-frozen")
	add("one key on one server", usualHoldScenarios, usualHoldScenarios[0])
	add("one key on a quorum of three", usualHoldScenarios, quorumScenarioOf(usualHoldScenarios))
	add("one key on that quorum, with a frozen node and a quarter of the load", sickNodeScenarios, frozen)
	add("many keys on one server", manyKeyScenarios, nearManyKeyScenarios[0])
	return rows
}

// readmeRow returns a row of the README's table. The best tuned median and the best tuned 99th
// percentile may come from different libraries.
func (a results) readmeRow(title string, sc scenario) []string {
	cell := func(medianPeer, tailPeer string) string {
		return fmt.Sprintf("%s / %s", a.waitPercentile(sc.name, medianPeer, p50), a.waitPercentile(sc.name, tailPeer, p99))
	}
	return []string{
		title,
		cell(distmutexPeer, distmutexPeer),
		cell(redsyncPeer, redsyncPeer),
		cell(a.bestTuned(sc, p50), a.bestTuned(sc, p99)),
	}
}
