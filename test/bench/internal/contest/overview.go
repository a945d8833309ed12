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

// line is a line of the page's table of locks on Redis.
type line struct {
	what, scenario string
	column         column
	variant        string // of distmutex, which has the line to itself; empty: all locks
	over           string // figures are multiples of this peer's; empty: they are absolute
}

var overview = []line{
	{what: "**1 goroutine, free key**", scenario: "one", column: rate},
	{what: "– `redis.New`", scenario: "one", column: rate, variant: oursNew},
	{what: "– allocations a cycle", scenario: "one", column: allocs},
	{what: "– allocations, `redis.New`", scenario: "one", column: allocs, variant: oursNew},
	{what: "over 0.2 ms", scenario: "one-0.2ms", column: rate},
	{what: "– × redislock", scenario: "one-0.2ms", column: rate, over: redislockPeer},
	{what: "– `redis.New`", scenario: "one-0.2ms", column: rate, variant: oursNew},
	{what: "over 1 ms", scenario: "one-1ms", column: rate},
	{what: "**1 goroutine, distinct keys**, over 0.2 ms", scenario: "distinct-0.2ms", column: rate},
	{what: "– `AsyncUnlock`", scenario: "distinct-0.2ms", column: rate, variant: oursAsync},
	{what: "– `AsyncUnlock`, × redislock's default", scenario: "distinct-0.2ms", column: rate, variant: oursAsync, over: redislockPeer},
	{what: "over 1 ms", scenario: "distinct-1ms", column: rate},
	{what: "– `AsyncUnlock`", scenario: "distinct-1ms", column: rate, variant: oursAsync},
	{what: "**64 goroutines, free keys**", scenario: "free", column: rate},
	{what: "– `redis.New`", scenario: "free", column: rate, variant: oursNew},
	{what: "– `Unsharded`", scenario: "free", column: rate, variant: oursUnsharded},
	{what: "**32 goroutines, one key**", scenario: "local", column: rate},
	{what: "**8 processes, one key**", scenario: "processes", column: rate},
	{what: "– longest wait, ms", scenario: "processes", column: longest},
	{what: "over 0.2 ms", scenario: "processes-0.2ms", column: rate},
	{what: "– × list", scenario: "processes-0.2ms", column: rate, over: listPeer},
	{what: "– longest wait, ms", scenario: "processes-0.2ms", column: longest},
	{what: "over 1 ms", scenario: "processes-1ms", column: rate},
	{what: "**5 nodes**, 1 goroutine", scenario: "nodes", column: rate},
	{what: "one node dead: a cycle, µs", scenario: "dead1", column: median},
	{what: "16 processes, one key", scenario: "nodes-processes", column: rate},
	{what: "– longest wait, ms", scenario: "nodes-processes", column: longest},
}

// inOverview are the columns. A library's has its defaults, and then its best settings.
var inOverview = []string{bare, listPeer, redsyncPeer, redislockPeer, rueidisPeer, ours}

// overviewTable has the medians over the rounds, and how they were measured. It is empty if none was.
func overviewTable(a results) string {
	var rows strings.Builder
	for _, l := range overview {
		if len(a[l.scenario]) == 0 {
			continue
		}
		row := []string{l.what}
		for _, peer := range inOverview {
			row = append(row, l.cell(a, peer))
		}
		times := ""
		if m := besideFastest(a, l.scenario, cmp.Or(l.variant, ours)); l.column == rate && l.over == "" && !math.IsNaN(m) {
			times = multiple(m)
		}
		writeRow(&rows, append(row, times))
	}
	if rows.Len() == 0 {
		return ""
	}
	return header("cycles/s, unless stated", append(slices.Clone(inOverview), "× fastest library")) + rows.String() + "\n" + a.setup()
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
		case l.over != "":
			figures = append(figures, multiple(quantile(a.ratios(l.scenario, p, l.over, l.column.key), 0.5)))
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

// setup says on what the overview was measured, and how exact its links were.
func (a results) setup() string {
	var machine string
	var rounds int
	added := map[time.Duration][]float64{}
	for _, l := range overview {
		sc, _ := find(l.scenario)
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

// multiple shows a ratio; "–" if there is none.
func multiple(v float64) string {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return "–"
	}
	return fmt.Sprintf("%.2f", v)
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
