package contest

import (
	"fmt"
	"math"
	"strings"
)

// The shares of the calls for which the tables give the wait.
const (
	half      = 0.5
	nearlyAll = 0.99
)

// wait returns the time in ms within which a share of a peer's calls got the lock. It pools the calls of all rounds.
func (a results) wait(scenario, peer string, share float64) figure {
	var pooled, ofRounds []float64
	for _, r := range a[scenario][peer] {
		if len(r.Waits) > 0 {
			pooled = append(pooled, r.Waits...)
			ofRounds = append(ofRounds, percentile(r.Waits, share)/1000)
		}
	}
	return figure{percentile(pooled, share) / 1000, quantile(ofRounds, 0), quantile(ofRounds, 1), a.failed(scenario, peer)}
}

// bestTuned returns the tuned library that has the lowest wait. If one has failed, it returns
// that one, since the next best might flatter distmutex.
func (a results) bestTuned(sc scenario, share float64) (best string) {
	least := math.Inf(1)
	for _, peer := range a.peers(sc) {
		if !isTuned(peer) {
			continue
		}
		wait := a.wait(sc.name, peer, share)
		if wait.failed {
			return peer
		}
		if wait.value < least {
			best, least = peer, wait.value
		}
	}
	return best
}

// waitTable has a row for each scenario and lock, and says how they were measured. It is empty without results.
func (a results) waitTable(loads []scenario) string {
	var rows strings.Builder
	for _, sc := range loads {
		where := "**" + sc.where + "**"
		for _, peer := range a.peers(sc) {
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
	return head.String() + "|---|---|--:|--:|--:|--:|\n" + rows.String() + "\n" + a.setup(namesOf(loads))
}

func (a results) waitCells(scenario, peer string) []string {
	if a.failed(scenario, peer) {
		return []string{failedCell, failedCell, "–", "–"}
	}
	return []string{
		a.wait(scenario, peer, half).withRange(),
		a.wait(scenario, peer, nearlyAll).withRange(),
		rounded(sum(a.values(scenario, peer, failedCalls.key))),
		fmt.Sprintf("%.1f", a.median(scenario, peer, requestsEach).value),
	}
}

// waitsInBrief is the README's table.
func waitsInBrief(a results) string {
	var rows strings.Builder
	for _, sc := range usualHolds {
		writeRow(&rows, a.briefRow("one key", sc))
	}
	for _, sc := range nearManyKeys {
		writeRow(&rows, a.briefRow("many keys", sc))
	}
	heads := []string{ours, "redsync's defaults", "best tuned"}
	return header("wait in ms: median / 99th percentile", heads) + rows.String()
}

// briefRow is a row of the README's table. The two tuned figures may come from different libraries.
func (a results) briefRow(load string, sc scenario) []string {
	cell := func(medianPeer, tailPeer string) string {
		return fmt.Sprintf("%s / %s", a.wait(sc.name, medianPeer, half), a.wait(sc.name, tailPeer, nearlyAll))
	}
	return []string{
		load + ", " + sc.where,
		cell(ours, ours),
		cell(redsyncPeer, redsyncPeer),
		cell(a.bestTuned(sc, half), a.bestTuned(sc, nearlyAll)),
	}
}
