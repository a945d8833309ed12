package contest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// line is a line of a table of closed loops.
type line struct {
	what, scenario string
	ours           string // the variant of distmutex
}

var redisRates = []line{
	{"**one server**: 1 goroutine", "one", ours},
	{"1 goroutine, over 1 ms", "one-1ms", ours},
	{"64 goroutines, free keys", "free", ours},
	{"the same with `Unsharded`", "free", oursUnsharded},
	{"32 goroutines, one key", "local", ours},
	{"8 processes, one key", "processes", ours},
	{"**sentinels**: 8 processes, one key", "sentinels-processes", ours},
	{"**cluster**: 8 processes, one key", "cluster-processes", ours},
	{"**quorum of three**: 1 goroutine, over 1 ms", "quorum-one-1ms", ours},
	{"8 processes, one key, over 1 ms", "quorum-processes-1ms", ours},
}

// scenariosOf returns each scenario of a table once.
func scenariosOf(table []line) (names []string) {
	for _, l := range table {
		if !slices.Contains(names, l.scenario) {
			names = append(names, l.scenario)
		}
	}
	return names
}

// redisRateTable has the medians over the rounds, and how they were measured. It is empty if none was.
func redisRateTable(a results) string {
	heads := []string{ours, "fastest other library", "ratio", "which library", "redsync's defaults"}
	text := a.rateTable(heads, redisRates, func(l line) []string {
		fastest := a.fastestLibrary(l.scenario)
		return append(a.compare(l, fastest), label(fastest), a.median(l.scenario, redsyncPeer, rate).withRange())
	})
	if text == "" {
		return ""
	}
	return text + a.setup(scenariosOf(redisRates))
}

// compare returns the cells for our rate, the other peer's rate, and their ratio.
func (a results) compare(l line, other string) []string {
	ourRate := a.median(l.scenario, l.ours, rate)
	otherRate := a.median(l.scenario, other, rate)
	return []string{ourRate.withRange(), otherRate.withRange(), ourRate.dividedBy(otherRate)}
}

// fastestLibrary returns the library, with any of its settings, that made the most cycles. If one has
// failed, it returns that one, since the next best might flatter distmutex.
func (a results) fastestLibrary(scenario string) (fastest string) {
	most := 0.0
	for _, peer := range slices.Sorted(maps.Keys(a[scenario])) {
		if !isLibrary(peer) {
			continue
		}
		cycles := a.median(scenario, peer, rate)
		if cycles.failed {
			return peer
		}
		if cycles.value > most {
			fastest, most = peer, cycles.value
		}
	}
	return fastest
}

// rateTable has the lines that were measured, and ends with a blank line. It is empty if none was.
func (a results) rateTable(heads []string, lines []line, cells func(line) []string) string {
	var rows strings.Builder
	for _, l := range lines {
		if a.has(l.scenario) {
			writeRow(&rows, append([]string{l.what}, cells(l)...))
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	return header(rate.head, heads) + rows.String() + "\n"
}

func header(corner string, heads []string) string {
	var s strings.Builder
	writeRow(&s, append([]string{corner}, heads...))
	return s.String() + "|---|" + strings.Repeat("--:|", len(heads)) + "\n"
}

// setup says on what the scenarios were measured, and how exact their links were.
func (a results) setup(names []string) string {
	var machine string
	var rounds int
	added := map[time.Duration][]float64{}
	for _, name := range names {
		sc, _ := find(name)
		for _, r := range a.rounds(sc) {
			if r.Peer == idealPeer { // it has no server and no link
				continue
			}
			machine = r.Server + ", " + r.Machine
			rounds = max(rounds, r.Round)
			if sc.link > 0 {
				added[sc.link] = append(added[sc.link], r.Values["link"]/1000)
			}
		}
	}
	text := fmt.Sprintf("%d rounds. %s.\n", rounds, machine)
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
			row = append(row, a.median(name, peer, c).String())
		}
		writeRow(&rows, row)
	}
	return header(corner, sc.peers) + rows.String()
}
