package contest

import (
	"fmt"
	"slices"
	"strings"
)

// column is one figure of a table.
type column struct {
	head, key string
	unit      float64 // what it is divided by
	digits    int
	worst     bool // show the largest of all rounds too
	ratio     bool // to the scenario's first peer, round by round
}

var (
	rate        = column{head: "cycles/s", key: "rate", unit: 1}
	perFirst    = column{head: "× first row", key: "rate", unit: 1, digits: 2, ratio: true}
	clientTime  = column{head: "client CPU a cycle, µs", key: "client cpu", unit: 1, digits: 1}
	serverTime  = column{head: "server CPU a cycle, µs", key: "server cpu", unit: 1, digits: 1}
	serverReads = column{head: "reads of the server a cycle", key: "reads", unit: 1, digits: 2}
	commands    = column{head: "commands a cycle", key: "commands", unit: 1, digits: 1}
	allocs      = column{head: "allocations a cycle", key: "allocs", unit: 1, digits: 1}
	allocBytes  = column{head: "bytes a cycle", key: "alloc bytes", unit: 1}
	jain        = column{head: "Jain", key: "jain", unit: 1, digits: 3}
	longest     = column{head: "longest wait, ms", key: "longest", unit: 1000, digits: 1, worst: true}

	inReads  = column{head: "from grant to grant, in round trips", key: "in reads", unit: 1, digits: 1}
	inWrites = column{head: "in writes", key: "in writes", unit: 1, digits: 1}

	median  = column{head: "median, µs", key: "cycle median", unit: 1}
	tail    = column{head: "99 %, µs", key: "cycle p99", unit: 1}
	slowest = column{head: "slowest, ms", key: "cycle max", unit: 1000, digits: 1, worst: true}
	first   = column{head: "first cycle of a round, ms", key: "first", unit: 1000, digits: 1, worst: true}

	waitMedian   = column{head: "median, ms", key: "wait median", unit: 1000, digits: 1}
	waitTail     = column{head: "99th percentile, ms", key: "wait p99", unit: 1000, digits: 1}
	failedCalls  = column{head: "failed calls", key: "failed calls", unit: 1}
	requestsEach = column{head: "requests for a lock", key: "requests each", unit: 1, digits: 1}
	handOver     = column{head: "hand-over between processes, µs", key: "handover median", unit: 1}

	clientInstructions = column{head: "thousand instructions of the client", key: "client instructions", unit: 1000, digits: 1}
	serverInstructions = column{head: "thousand instructions of the server", key: "server instructions", unit: 1000, digits: 1}
)

// wrongs are the figures that should be 0.
var wrongs = []string{"violations", "stale", "failures"}

func (c column) show(v float64) string { return fmt.Sprintf("%.*f", c.digits, v/c.unit) }

// cell is a median over the rounds, with the quartiles.
func (c column) cell(a results, sc scenario, peer string) string {
	values := a.values(sc.name, peer, c.key)
	if c.ratio {
		values = a.ratios(sc.name, peer, sc.peers[0], c.key)
	}
	if len(values) == 0 {
		return "–"
	}
	s := c.show(quantile(values, 0.5))
	if low, high := c.show(quantile(values, 0.25)), c.show(quantile(values, 0.75)); low != high {
		s += fmt.Sprintf(" (%s–%s)", low, high)
	}
	if c.worst {
		s += "; max " + c.show(quantile(values, 1))
	}
	return s
}

// markdown is the tables of doc/performance.md and, for each scenario, a table.
func markdown(a results) string {
	var s strings.Builder
	for _, section := range sections() {
		if table := section.table(a); table != "" {
			s.WriteString("\n" + table)
		}
	}
	s.WriteString("\nIn the tables below, a figure is the median of the rounds, with their quartiles in brackets.\n")
	for _, sc := range scenarios {
		if len(a.peers(sc)) == 0 {
			continue
		}
		fmt.Fprintf(&s, "\n### %s\n\n%s\n\n", sc.what, a.conditions(sc))
		row := []string{""}
		for _, c := range sc.columns {
			row = append(row, c.head)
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

// conditions says how a scenario was measured, and what went wrong in it.
func (a results) conditions(sc scenario) string {
	var loads, lengths []float64
	rounds, wrong := 0, []string{}
	for _, peer := range a.peers(sc) {
		rounds = max(rounds, len(a[sc.name][peer]))
		for _, r := range a[sc.name][peer] {
			loads = append(loads, number(r.Load))
			lengths = append(lengths, r.Values["seconds"])
		}
		if a.failed(sc.name, peer) {
			wrong = append(wrong, peer+": "+failedCell)
		}
		for _, what := range wrongs {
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
