package contest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// rateRow is a row in a table of cycles per second, as closed-loop scenarios measure them.
type rateRow struct {
	title, scenario string
	ourPeer         string // the variant of distmutex
}

var redisRateRows = []rateRow{
	{"**one server**: 1 goroutine", "one", distmutexPeer},
	{"1 goroutine, over 1 ms", "one-1ms", distmutexPeer},
	{"64 goroutines, free keys", "free", distmutexPeer},
	{"the same with `Unsharded`", "free", distmutexUnshardedPeer},
	{"**quorum of three**: 1 goroutine, over 1 ms", "quorum-one-1ms", distmutexPeer},
	{"64 goroutines, free keys", "quorum-free", distmutexPeer},
	{"the same with `Unsharded`", "quorum-free", distmutexUnshardedPeer},
}

// contentionRows has the first row of each group in contentionTable.
var contentionRows = []rateRow{
	{"**one server**", "processes", distmutexPeer},
	{"**sentinels**", "sentinels-processes", distmutexPeer},
	{"**cluster**", "cluster-processes", distmutexPeer},
	{"**quorum of three, over 1 ms**", "quorum-processes-1ms", distmutexPeer},
	{"**one server, 32 goroutines of one process**", "local", distmutexPeer},
}

// scenariosOf returns each scenario of a table once.
func scenariosOf(table []rateRow) (names []string) {
	for _, l := range table {
		if !slices.Contains(names, l.scenario) {
			names = append(names, l.scenario)
		}
	}
	return names
}

// redisRateTable returns a table of the median rates on Redis, and says how they were measured. It
// returns "" if there are no results.
func redisRateTable(a results) string {
	heads := []string{distmutexPeer, "fastest other library", "ratio", "which library", "redsync's defaults"}
	text := a.rateTable(heads, redisRateRows, func(l rateRow) []string {
		fastest := a.fastestPeer(l.scenario, isLibrary)
		return append(a.comparisonCells(l, fastest), peerLabel(fastest), a.median(l.scenario, redsyncPeer, rateColumn).withRange())
	})
	if text == "" {
		return ""
	}
	return text + a.describeRounds(scenariosOf(redisRateRows))
}

// contentionTable returns a table of the rates and the longest waits on one busy key, and says how
// they were measured. A rate alone would favour a lock that starves its waiters. It returns "" if
// there are no results.
func contentionTable(a results) string {
	var rows strings.Builder
	for _, l := range contentionRows {
		if !a.has(l.scenario) {
			continue
		}
		title := l.title
		for _, peer := range a.contenders(l.scenario) {
			rate, wait := a.median(l.scenario, peer, rateColumn), a.median(l.scenario, peer, longestWaitColumn)
			writeRow(&rows, []string{title, peerLabel(peer), rate.withRange(), wait.withRange()})
			title = ""
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	var header strings.Builder
	writeRow(&header, []string{"", "lock", rateColumn.heading, longestWaitColumn.heading})
	return header.String() + "|---|---|--:|--:|\n" + rows.String() + "\n" + a.describeRounds(scenariosOf(contentionRows))
}

// contenders returns the peers of a group in contentionTable, with ours first. Of a library's
// tunings it returns only the fastest.
func (a results) contenders(name string) []string {
	sc, _ := findScenario(name)
	var ours, others []string
	for _, peer := range a.peers(sc) {
		hasSameLabel := func(other string) bool { return peerLabel(other) == peerLabel(peer) }
		switch {
		case !isLibrary(peer):
			ours = append(ours, peer)
		case peer == a.fastestPeer(name, hasSameLabel):
			others = append(others, peer)
		}
	}
	return append(ours, others...)
}

// comparisonCells returns the cells for our rate, the other peer's rate, and their ratio.
func (a results) comparisonCells(l rateRow, other string) []string {
	ourRate := a.median(l.scenario, l.ourPeer, rateColumn)
	otherRate := a.median(l.scenario, other, rateColumn)
	return []string{ourRate.withRange(), otherRate.withRange(), ourRate.formatRatioTo(otherRate)}
}

// fastestPeer returns the candidate that completed the most cycles. If a candidate has failed, it
// returns that candidate instead, since a comparison with the next best might flatter distmutex.
func (a results) fastestPeer(scenario string, isCandidate func(peer string) bool) (fastest string) {
	most := 0.0
	for _, peer := range slices.Sorted(maps.Keys(a[scenario])) {
		if !isCandidate(peer) {
			continue
		}
		cycles := a.median(scenario, peer, rateColumn)
		if cycles.failed {
			return peer
		}
		if cycles.value > most {
			fastest, most = peer, cycles.value
		}
	}
	return fastest
}

// rateTable returns a table of the rows that have results, followed by a blank line. It returns ""
// if no row has results.
func (a results) rateTable(heads []string, lines []rateRow, cells func(rateRow) []string) string {
	var rows strings.Builder
	for _, l := range lines {
		if a.has(l.scenario) {
			writeRow(&rows, append([]string{l.title}, cells(l)...))
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	return tableHeader(rateColumn.heading, heads) + rows.String() + "\n"
}

func tableHeader(corner string, heads []string) string {
	var s strings.Builder
	writeRow(&s, append([]string{corner}, heads...))
	return s.String() + "|---|" + strings.Repeat("--:|", len(heads)) + "\n"
}

// describeMachine returns a line that names the server and the machine on which the scenarios ran.
// It returns "" if there are no results.
func (a results) describeMachine(all []scenario) string {
	for _, sc := range all {
		for _, r := range a.rounds(sc) {
			if r.Peer != idealPeer { // the ideal lock has no server
				return fmt.Sprintf("The run used %s, %s.\n", r.Server, r.Machine)
			}
		}
	}
	return ""
}

// describeRounds returns the note below a table, which gives the number of rounds.
func (a results) describeRounds(names []string) string {
	var rounds int
	for _, name := range names {
		sc, _ := findScenario(name)
		for _, r := range a.rounds(sc) {
			if r.Peer != idealPeer { // the ideal lock is computed
				rounds = max(rounds, r.Round)
			}
		}
	}
	return fmt.Sprintf("%d rounds.\n", rounds)
}

// tableByPeer returns the table of one scenario, with a column for each peer. It returns "" if the
// scenario has no results.
func (a results) tableByPeer(name, corner string) string {
	if !a.has(name) {
		return ""
	}
	sc, _ := findScenario(name)
	var rows strings.Builder
	for _, c := range sc.columns {
		row := []string{c.heading}
		for _, peer := range sc.peers {
			row = append(row, a.median(name, peer, c).String())
		}
		writeRow(&rows, row)
	}
	return tableHeader(corner, sc.peers) + rows.String()
}
