package contest

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// line is a line of a table of the page.
type line struct {
	what, scenario string
	column         column
	variant        string // of distmutex, which has the line to itself; empty: all locks
}

// comparison is a section of the page with locks on Redis. It has a table for each unit.
type comparison struct {
	peers []string // a library's column has its defaults, and then its best settings
	rates []line   // cycles/s
	times []line   // ms
}

var overview = comparison{
	peers: []string{bare, listPeer, redsyncPeer, redislockPeer, rueidisPeer, ours},
	rates: []line{
		{what: "**1 goroutine, free key**", scenario: "one", column: rate},
		{what: "– `redis.New`", scenario: "one", column: rate, variant: oursNew},
		{what: "over 0.2 ms", scenario: "one-0.2ms", column: rate},
		{what: "over 1 ms", scenario: "one-1ms", column: rate},
		{what: "**1 goroutine, distinct keys**, over 0.2 ms", scenario: "distinct-0.2ms", column: rate},
		{what: "– `AsyncUnlock`", scenario: "distinct-0.2ms", column: rate, variant: oursAsync},
		{what: "**64 goroutines, free keys**", scenario: "free", column: rate},
		{what: "– `redis.New`", scenario: "free", column: rate, variant: oursNew},
		{what: "– `Unsharded`", scenario: "free", column: rate, variant: oursUnsharded},
		{what: "**32 goroutines, one key**", scenario: "local", column: rate},
		{what: "**8 processes, one key**", scenario: "processes", column: rate},
		{what: "over 0.2 ms", scenario: "processes-0.2ms", column: rate},
		{what: "**5 nodes**, 1 goroutine", scenario: "nodes", column: rate},
		{what: "16 processes, one key", scenario: "nodes-processes", column: rate},
	},
	times: []line{
		{what: "**a cycle**, one of 5 nodes dead", scenario: "dead1", column: medianMillis},
	},
}

var deployments = comparison{
	peers: []string{redsyncPeer, redislockPeer, rueidisPeer, ours},
	rates: []line{
		{what: "**sentinels**, 64 goroutines, free keys", scenario: "sentinels-free", column: rate},
		{what: "– `redis.New`", scenario: "sentinels-free", column: rate, variant: oursNew},
		{what: "8 processes, one key", scenario: "sentinels-processes", column: rate},
		{what: "**cluster**, 64 goroutines, free keys", scenario: "cluster-free", column: rate},
		{what: "– `redis.New`", scenario: "cluster-free", column: rate, variant: oursNew},
		{what: "8 processes, one key", scenario: "cluster-processes", column: rate},
		{what: "**quorum**, 1 goroutine, free key", scenario: "quorum-one-1ms", column: rate},
		{what: "8 processes, one key", scenario: "quorum-processes-1ms", column: rate},
	},
}

// ratesInBrief is the README's table of closed loops.
func ratesInBrief(a results) string {
	lines := []line{
		{what: "1 goroutine", scenario: "one"},
		{what: "64 goroutines on different keys", scenario: "free"},
		{what: "8 processes on one key", scenario: "processes"},
		{what: "1 goroutine on a quorum of five", scenario: "nodes"},
	}
	table := a.table("cycles/s", []string{ours, redsyncPeer, redsyncPeer + tuned}, lines, func(l line) (cells []string) {
		for _, peer := range []string{ours, redsyncPeer, a.bestTuned(l.scenario, redsyncPeer)} {
			cells = append(cells, a.figure(l.scenario, peer, rate))
		}
		return cells
	})
	return strings.TrimSuffix(table, "\n")
}

// scenariosOf returns each scenario of the tables once.
func scenariosOf(tables ...[]line) (names []string) {
	for _, l := range slices.Concat(tables...) {
		if !slices.Contains(names, l.scenario) {
			names = append(names, l.scenario)
		}
	}
	return names
}

func (c comparison) scenarios() []string { return scenariosOf(c.rates, c.times) }

// tables has the medians over the rounds, and how they were measured. It is empty if none was.
func (c comparison) tables(a results) string {
	figures := func(l line) (cells []string) {
		for _, peer := range c.peers {
			cells = append(cells, l.cell(a, peer))
		}
		return cells
	}
	withMultiple := func(l line) []string {
		return append(figures(l), multiple(besideFastest(a, l.scenario, cmp.Or(l.variant, ours))))
	}
	text := a.table("cycles/s", append(slices.Clone(c.peers), "× fastest library"), c.rates, withMultiple)
	text += a.table("ms", c.peers, c.times, figures)
	if text == "" {
		return ""
	}
	return text + a.setup(c.scenarios())
}

// table has the lines that were measured, and ends with a blank line. It is empty if none was.
func (a results) table(unit string, heads []string, lines []line, cells func(line) []string) string {
	var rows strings.Builder
	for _, l := range lines {
		if a.has(l.scenario) {
			writeRow(&rows, append([]string{l.what}, cells(l)...))
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	return header(unit, heads) + rows.String() + "\n"
}

func header(corner string, peers []string) string {
	var s strings.Builder
	row := []string{corner}
	for _, peer := range peers {
		row = append(row, label(peer))
	}
	writeRow(&s, row)
	return s.String() + "|---|" + strings.Repeat("--:|", len(peers)) + "\n"
}

func (l line) cell(a results, peer string) string {
	if l.variant != "" {
		if peer != ours {
			return ""
		}
		peer = l.variant
	}
	var figures []string
	for _, p := range []string{peer, a.bestTuned(l.scenario, peer)} {
		switch values := a.values(l.scenario, p, l.column.key); {
		case a.failed(l.scenario, p):
			figures = append(figures, failedCell)
		case len(values) == 0:
		default:
			figures = append(figures, rounded(quantile(values, 0.5)/l.column.unit))
		}
	}
	return cmp.Or(strings.Join(figures, " / "), "–")
}

// besideFastest returns a peer's rate as a multiple of that of the library that does best, with
// any of its settings: the median over the rounds. It is NaN if that library is unknown.
func besideFastest(a results, scenario, peer string) float64 {
	least := math.NaN()
	for other := range a[scenario] {
		if untuned(other) == bare || other == listPeer || isOurs(other) {
			continue
		}
		if a.failed(scenario, other) {
			return math.NaN()
		}
		if m := quantile(a.ratios(scenario, peer, other, rate.key), 0.5); m < least || math.IsNaN(least) {
			least = m
		}
	}
	return least
}

// setup says on what the scenarios were measured, and how exact their links were.
func (a results) setup(names []string) string {
	var machine string
	var rounds int
	added := map[time.Duration][]float64{}
	for _, name := range names {
		sc, _ := find(name)
		for _, r := range a.rounds(sc) {
			machine = r.Server + ", " + r.Machine
			rounds = max(rounds, r.Round)
			if sc.link > 0 {
				added[sc.link] = append(added[sc.link], r.Values["link"]/1000)
			}
		}
	}
	text := fmt.Sprintf("Medians of %d rounds. %s.\n", rounds, machine)
	for _, link := range slices.Sorted(maps.Keys(added)) {
		text += fmt.Sprintf("The link of %g ms added %.2f to %.2f ms to a `PING`.\n", micros(link)/1000, slices.Min(added[link]), slices.Max(added[link]))
	}
	return text
}

// byPeer is the table of one scenario, with a column for each peer. It is empty without results.
func (a results) byPeer(name, corner string) string {
	if !a.has(name) {
		return ""
	}
	sc, _ := find(name)
	var rows strings.Builder
	for _, c := range sc.columns {
		row := []string{c.head}
		for _, peer := range sc.peers {
			row = append(row, a.figure(name, peer, c))
		}
		writeRow(&rows, row)
	}
	return header(corner, sc.peers) + rows.String()
}

// figure shows a peer's median.
func (a results) figure(scenario, peer string, c column) string {
	if a.failed(scenario, peer) {
		return failedCell
	}
	return rounded(a.median(scenario, peer, c))
}

// multiple shows two digits of a ratio, but at most two decimals; "–" if there is none.
func multiple(v float64) string {
	switch {
	case math.IsNaN(v) || math.IsInf(v, 0):
		return "–"
	case v < 0.995:
		return fmt.Sprintf("%.2f", v)
	case v < 9.95:
		return fmt.Sprintf("%.1f", v)
	}
	return rounded(number(fmt.Sprintf("%.2g", v)))
}

// rounded shows at most three digits of a figure, and commas between thousands; "–"
// if there is none.
func rounded(v float64) string {
	switch {
	case math.IsNaN(v):
		return "–"
	case v < 9.95 && v != math.Trunc(v):
		return strconv.FormatFloat(v, 'f', 1, 64)
	case v >= 999.5:
		step := math.Pow(10, math.Floor(math.Log10(v))-2)
		v = math.Round(v/step) * step
	}
	text := strconv.FormatFloat(v, 'f', 0, 64)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
