package contest

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// The plot's measures, in pixels.
const (
	panelWidth = 400
	barHeight  = 18
	labelWidth = 140
	panelGap   = 26
)

// panel is a figure of a scenario, with a bar for each peer.
type panel struct {
	scenario string
	column   column
}

var panels = []panel{
	{"open", waitTail}, {"open-sentinels", waitTail},
	{"open-cluster", waitTail}, {"open-quorum", waitTail},
	{"open-long", waitTail}, {"one", rate},
	{"free", rate}, {"local", rate},
	{"processes-0.2ms", rate},
}

// worstRow returns the rate on Redis in which distmutex is farthest behind the fastest
// library, both with their best settings.
func worstRow(a results) (worst panel) {
	least := math.Inf(1)
	for _, l := range slices.Concat(overview.rates, deployments.rates) {
		var multiples []float64
		for peer := range a[l.scenario] {
			if isOurs(peer) {
				multiples = append(multiples, besideFastest(a, l.scenario, peer))
			}
		}
		if len(multiples) > 0 && slices.Max(multiples) < least {
			worst, least = panel{l.scenario, rate}, slices.Max(multiples)
		}
	}
	return worst
}

// plot draws the panels and our worst row, two in a row. All axes are linear, and begin at zero.
func plot(a results) string {
	shown, worst := slices.Clone(panels), worstRow(a)
	if !slices.Contains(shown, worst) {
		shown = append(shown, worst)
	}
	var body strings.Builder
	n, top, height := 0, 10, 10
	for _, p := range shown {
		sc, found := find(p.scenario)
		if !found || !a.has(p.scenario) {
			continue
		}
		note := "closed loop: cycles/s, more is better"
		if sc.isOpen() {
			note = "open load: 99th percentile of the wait in ms, less is better"
		} else if p == worst {
			note += "; our worst row"
		}
		if n%2 == 0 {
			top = height
		}
		fmt.Fprintf(&body, "<g transform=\"translate(%d %d)\">\n%s</g>\n", 10+n%2*(panelWidth+panelGap), top, draw(a, sc, p.column, note))
		height = max(height, top+len(a.plotted(sc))*barHeight+46)
		n++
	}
	const width = 2*panelWidth + panelGap + 20
	return fmt.Sprintf("<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 %d %d\" width=\"%d\" height=\"%d\" font-family=\"sans-serif\" font-size=\"11\">\n"+
		"<rect width=\"100%%\" height=\"100%%\" fill=\"#fff\"/>\n%s</svg>\n", width, height, width, height, &body)
}

// plotted returns the peers that get a bar. Of a library's tunings, only the best does. Under an
// open load its defaults get none, since their bars would dwarf the others.
func (a results) plotted(sc scenario) []string {
	if sc.isOpen() {
		return slices.DeleteFunc(a.withBestTunings(sc), func(peer string) bool {
			return !isTuned(peer) && peer != ours && peer != idealPeer
		})
	}
	return slices.DeleteFunc(a.peers(sc), func(peer string) bool {
		library := untuned(peer)
		return peer != library && peer != a.bestTuned(sc.name, library)
	})
}

// draw shows the median of each peer as a bar, and its quartiles as a line.
func draw(a results, sc scenario, c column, note string) string {
	type bar struct {
		peer           string
		low, mid, high float64
		text           string
	}
	var bars []bar
	most := math.SmallestNonzeroFloat64 // a panel may have no bar
	for _, peer := range a.plotted(sc) {
		if why := a.withheld(sc.name, peer); sc.isOpen() && why != "" {
			bars = append(bars, bar{peer: peer, text: why})
		} else if v := a.values(sc.name, peer, c.key); len(v) > 0 {
			b := bar{peer, quantile(v, 0.25) / c.unit, quantile(v, 0.5) / c.unit, quantile(v, 0.75) / c.unit, a.figure(sc.name, peer, c)}
			bars = append(bars, b)
			most = max(most, b.high)
		}
	}
	const space = panelWidth - labelWidth - 60
	at := func(v float64) float64 { return v / most * space }
	var s strings.Builder
	fmt.Fprintf(&s, "<text y=\"12\" font-weight=\"bold\">%s</text>\n<text y=\"26\" fill=\"#666\">%s</text>\n", sc.what, note)
	for i, b := range bars {
		y := 32 + i*barHeight
		colour := "#b8c4d0"
		if b.peer == ours {
			colour = "#2b6cb0"
		} else if b.peer == idealPeer {
			colour = "#9ccc9c"
		} else if isOurs(b.peer) {
			colour = "#7fb0e0"
		}
		middle := y + barHeight/2
		fmt.Fprintf(&s, "<text x=\"%d\" y=\"%d\" text-anchor=\"end\">%s</text>\n", labelWidth-6, middle+4, label(b.peer))
		fmt.Fprintf(&s, "<rect x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"%d\" fill=\"%s\"/>\n", labelWidth, y+2, at(b.mid), barHeight-4, colour)
		fmt.Fprintf(&s, "<line x1=\"%.1f\" x2=\"%.1f\" y1=\"%d\" y2=\"%d\" stroke=\"#333\"/>\n", labelWidth+at(b.low), labelWidth+at(b.high), middle, middle)
		fmt.Fprintf(&s, "<text x=\"%.1f\" y=\"%d\">%s</text>\n", labelWidth+at(b.high)+5, middle+4, b.text)
	}
	return s.String()
}

func label(peer string) string {
	if library := untuned(peer); library != peer {
		return label(library) + tuned
	}
	if peer == bare {
		return "two commands"
	}
	return peer
}
