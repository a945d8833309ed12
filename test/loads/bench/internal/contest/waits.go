package contest

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// The rule for publishing the waits of a lock. All rounds have the same calls, so only chance and
// the machine set them apart. doc/performance.md states the rule.
const (
	leastRounds  = 5
	widestSpread = 1.5 // the upper quartile of the rounds, divided by the lower one
)

// unsteadyCell stands for the figures of a lock whose waits don't repeat.
const unsteadyCell = "does not repeat"

// repeats says whether the rounds of a peer agree on the median and the 99th percentile of the wait.
func (a results) repeats(scenario, peer string) bool {
	for _, c := range []column{waitMedian, waitTail} {
		rounds := a.values(scenario, peer, c.key)
		if len(rounds) < leastRounds || quantile(rounds, 0.75) > widestSpread*quantile(rounds, 0.25) {
			return false
		}
	}
	return true
}

// withheld returns what stands in place of a peer's waits, or "" if they can be published.
func (a results) withheld(scenario, peer string) string {
	switch {
	case a.failed(scenario, peer):
		return failedCell
	case !a.repeats(scenario, peer):
		return unsteadyCell
	}
	return ""
}

// waitsOfAll is the page's table of the open loads, and how they were measured.
func waitsOfAll(a results) string {
	table := a.waitTable(openLoads, a.withBestTunings)
	if table == "" {
		return ""
	}
	return table + "\n" + a.setup(namesOf(openLoads)) + a.paces()
}

// waitsInBrief is the README's table. Of the libraries it has the best tuned one, and redsync's defaults.
func waitsInBrief(a results) string {
	return a.waitTable(onEachDeployment, func(sc scenario) []string {
		shown := []string{idealPeer, ours, a.shortestTail(sc, isTuned), redsyncPeer}
		return slices.DeleteFunc(a.peers(sc), func(peer string) bool { return !slices.Contains(shown, peer) })
	})
}

// withBestTunings returns the peers of an open load, but only the best tuning of each library.
func (a results) withBestTunings(sc scenario) []string {
	return slices.DeleteFunc(a.peers(sc), func(peer string) bool {
		sameLibrary := func(other string) bool { return isTuned(other) && untuned(other) == untuned(peer) }
		return isTuned(peer) && peer != a.shortestTail(sc, sameLibrary)
	})
}

// shortestTail returns the candidate with the lowest 99th percentile, even if that does not
// repeat: the next best would flatter distmutex. If a candidate has failed, it returns that one.
func (a results) shortestTail(sc scenario, candidate func(peer string) bool) (best string) {
	least := math.Inf(1)
	for _, peer := range a.peers(sc) {
		if !candidate(peer) {
			continue
		}
		if a.failed(sc.name, peer) {
			return peer
		}
		if tail := a.median(sc.name, peer, waitTail); tail < least {
			best, least = peer, tail
		}
	}
	return best
}

// waitTable has a row for each scenario and each peer that shown selects. It is empty without results.
func (a results) waitTable(loads []scenario, shown func(scenario) []string) string {
	var rows strings.Builder
	for _, sc := range loads {
		where := "**" + sc.what + "**"
		for _, peer := range shown(sc) {
			name := label(peer)
			if peer == ours {
				name = "**" + name + "**"
			}
			writeRow(&rows, append([]string{where, name}, a.waitCells(sc.name, peer)...))
			where = ""
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	var head strings.Builder
	writeRow(&head, []string{"", "lock", waitMedian.head, waitTail.head, failedCalls.head, requestsEach.head})
	return head.String() + "|---|---|--:|--:|--:|--:|\n" + rows.String()
}

func (a results) waitCells(scenario, peer string) []string {
	if why := a.withheld(scenario, peer); why != "" {
		return []string{"–", why, "–", "–"}
	}
	return []string{
		a.figure(scenario, peer, waitMedian),
		a.figure(scenario, peer, waitTail),
		rounded(sum(a.values(scenario, peer, failedCalls.key))), // a median would hide those of a single round
		fmt.Sprintf("%.1f", a.median(scenario, peer, requestsEach)),
	}
}

// paces says from which times the rate of each open load was set.
func (a results) paces() string {
	var rows strings.Builder
	for _, sc := range openLoads {
		if !a.has(sc.name) || a.failed(sc.name, idealPeer) {
			continue
		}
		hold := a.median(sc.name, idealPeer, holdTime) / 1000
		trip := a.median(sc.name, idealPeer, tripTime) / 1000
		perSecond := sc.job.Busy * 1000 / (hold + trip)
		calls := len(a[sc.name][idealPeer]) * sc.calls
		writeRow(&rows, []string{sc.what, fmt.Sprintf("%.2f", hold), fmt.Sprintf("%.2f", trip), rounded(perSecond), rounded(float64(calls))})
	}
	return "\n" + header("the load, as measured", []string{"a hold, ms", "a round trip, ms", "calls/s", "calls of all rounds"}) + rows.String()
}
