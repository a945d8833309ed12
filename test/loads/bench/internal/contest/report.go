package contest

import (
	"fmt"
	"slices"
	"strings"
)

// column describes one column of a result table.
type column struct {
	heading, key string
	divisor      float64 // converts a value to the unit that is shown
	digits       int
	showMax      bool // also show the largest value of all rounds
	showRatio    bool // show the ratio to the first peer's value in the same round
}

var (
	rateColumn        = column{heading: "cycles/s", key: "rate", divisor: 1}
	rateRatioColumn   = column{heading: "× first row", key: "rate", divisor: 1, digits: 2, showRatio: true}
	clientCPUColumn   = column{heading: "client CPU a cycle, µs", key: "client cpu", divisor: 1, digits: 1}
	serverCPUColumn   = column{heading: "server CPU a cycle, µs", key: "server cpu", divisor: 1, digits: 1}
	serverReadsColumn = column{heading: "reads of the server a cycle", key: "reads", divisor: 1, digits: 2}
	commandsColumn    = column{heading: "commands a cycle", key: "commands", divisor: 1, digits: 1}
	allocsColumn      = column{heading: "allocations a cycle", key: "allocs", divisor: 1, digits: 1}
	allocBytesColumn  = column{heading: "bytes a cycle", key: "alloc bytes", divisor: 1}
	fairnessColumn    = column{heading: "Jain", key: "jain", divisor: 1, digits: 3}
	longestWaitColumn = column{heading: "longest wait, ms", key: "longest", divisor: 1000, digits: 1, showMax: true}

	grantIntervalInReadsColumn  = column{heading: "from grant to grant, in round trips", key: "in reads", divisor: 1, digits: 1}
	grantIntervalInWritesColumn = column{heading: "in writes", key: "in writes", divisor: 1, digits: 1}

	cycleMedianColumn  = column{heading: "median, µs", key: "cycle median", divisor: 1}
	cycleP99Column     = column{heading: "99 %, µs", key: "cycle p99", divisor: 1}
	slowestCycleColumn = column{heading: "slowest, ms", key: "cycle max", divisor: 1000, digits: 1, showMax: true}
	firstCycleColumn   = column{heading: "first cycle of a round, ms", key: "first", divisor: 1000, digits: 1, showMax: true}

	waitMedianColumn      = column{heading: "median, ms", key: "wait median", divisor: 1000, digits: 1}
	waitP99Column         = column{heading: "99th percentile, ms", key: "wait p99", divisor: 1000, digits: 1}
	failedCallsColumn     = column{heading: "failed calls", key: "failed calls", divisor: 1}
	requestsPerLockColumn = column{heading: "requests for a lock", key: "requests each", divisor: 1, digits: 1}
	handOverColumn        = column{heading: "hand-over between processes, µs", key: "handover median", divisor: 1}
)

// errorCountKeys are the keys of the values that should be 0.
var errorCountKeys = []string{"violations", "stale", "failures"}

func (c column) format(v float64) string { return fmt.Sprintf("%.*f", c.digits, v/c.divisor) }

// cell formats a peer's median over the rounds, with the quartiles.
func (c column) cell(a results, sc scenario, peer string) string {
	values := a.values(sc.name, peer, c.key)
	if c.showRatio {
		values = a.ratios(sc.name, peer, sc.peers[0], c.key)
	}
	if len(values) == 0 {
		return "–"
	}
	s := c.format(quantile(values, 0.5))
	if low, high := c.format(quantile(values, 0.25)), c.format(quantile(values, 0.75)); low != high {
		s += fmt.Sprintf(" (%s–%s)", low, high)
	}
	if c.showMax {
		s += "; max " + c.format(quantile(values, 1))
	}
	return s
}

// markdownReport returns the tables of doc/performance.md, followed by a table for each scenario.
func markdownReport(a results) string {
	var s strings.Builder
	for _, section := range pageSections() {
		if table := section.table(a); table != "" {
			s.WriteString("\n" + table)
		}
	}
	s.WriteString("\nIn the tables below, a figure is the median of the rounds, with their quartiles in brackets.\n")
	for _, sc := range scenarios {
		if len(a.peers(sc)) == 0 {
			continue
		}
		fmt.Fprintf(&s, "\n### %s\n\n%s\n%s\n", sc.title, a.describeConditions(sc), a.describeLink(sc))
		row := []string{""}
		for _, c := range sc.columns {
			row = append(row, c.heading)
		}
		writeRow(&s, row)
		s.WriteString("|" + strings.Repeat(" --- |", len(row)) + "\n")
		for _, peer := range a.peers(sc) {
			row = []string{peer}
			for _, c := range sc.columns {
				row = append(row, c.cell(a, sc, peer))
			}
			writeRow(&s, row)
		}
	}
	return s.String()
}

// peers returns the peers of a scenario that have results.
func (a results) peers(sc scenario) []string {
	return slices.DeleteFunc(slices.Clone(sc.peers), func(peer string) bool { return len(a[sc.name][peer]) == 0 })
}

func writeRow(s *strings.Builder, cells []string) {
	s.WriteString("| " + strings.Join(cells, " | ") + " |\n")
}

// describeConditions says how a scenario was measured, and what went wrong in it.
func (a results) describeConditions(sc scenario) string {
	var loads, lengths []float64
	rounds, wrong := 0, []string{}
	for _, peer := range a.peers(sc) {
		rounds = max(rounds, len(a[sc.name][peer]))
		for _, r := range a[sc.name][peer] {
			loads = append(loads, floatOrZero(r.Load))
			lengths = append(lengths, r.Values["seconds"])
		}
		if a.failed(sc.name, peer) {
			wrong = append(wrong, peer+": "+failedCell)
		}
		for _, what := range errorCountKeys {
			if n := sum(a.values(sc.name, peer, what)); n > 0 {
				wrong = append(wrong, fmt.Sprintf("%s: %.0f %s", peer, n, what))
			}
		}
	}
	if len(wrong) == 0 {
		wrong = []string{"no violations, no failures"}
	}
	return fmt.Sprintf("%d rounds of %.1f s; load average before them %.1f to %.1f; %s.",
		rounds, quantile(lengths, 0.5), slices.Min(loads), slices.Max(loads), strings.Join(wrong, "; "))
}

// describeLink returns a line with the latency that the scenario's link really added, or "" if it
// has no link.
func (a results) describeLink(sc scenario) string {
	var added []float64
	for _, r := range a.rounds(sc) {
		if r.Peer != idealPeer { // the ideal lock has no link
			added = append(added, r.Values["link"]/1000)
		}
	}
	if sc.linkDelay == 0 || len(added) == 0 {
		return ""
	}
	return fmt.Sprintf("The link of %g ms added %.2f to %.2f ms to a `PING`.\n", micros(sc.linkDelay)/1000, slices.Min(added), slices.Max(added))
}
