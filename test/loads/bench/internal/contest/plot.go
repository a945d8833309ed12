package contest

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// These are the plot's dimensions, in pixels.
const (
	labelWidth = 150
	panelWidth = 330
	barSpace   = panelWidth - 50 // leaves room to print the value beside the bar
	rowHeight  = 18
	plotWidth  = labelWidth + 2*panelWidth
)

// These are the ends of both panels' axes, in ms. No lock is faster than the link, and a call that
// fails counts as a wait of callTimeout.
const (
	axisStart = float64(openLoadLinkDelay) / float64(time.Millisecond)
	axisEnd   = float64(callTimeout) / float64(time.Millisecond)
)

// barLength returns the pixels for a wait. The scale is logarithmic, since redsync's defaults would
// otherwise dwarf the other bars.
func barLength(millis float64) float64 {
	millis = min(max(millis, axisStart), axisEnd)
	return barSpace * math.Log(millis/axisStart) / math.Log(axisEnd/axisStart)
}

// plotRow is a heading, or the bars of a peer.
type plotRow struct {
	scenario scenario
	peer     string // empty for the heading
}

// plotRows returns the rows of the plot. Of the other libraries, it has those that are tuned with
// short pauses, and redsync with its defaults.
func (a results) plotRows() (rows []plotRow) {
	for _, sc := range usualHoldScenarios {
		rows = append(rows, plotRow{scenario: sc})
		for _, peer := range a.peers(sc) {
			if !isLibrary(peer) || strings.HasSuffix(peer, gatedSuffix) || peer == redsyncPeer {
				rows = append(rows, plotRow{sc, peer})
			}
		}
	}
	return rows
}

// plot returns an SVG of the wait times in usualHoldScenarios, with one panel for the median and
// one for the 99th percentile.
func plot(a results) string {
	const top, bottom = 46, 54
	rows := a.plotRows()
	height := top + len(rows)*rowHeight + bottom
	var s strings.Builder
	fmt.Fprintf(&s, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %[1]d %[2]d" width="%[1]d" height="%[2]d" font-family="sans-serif" font-size="12">
<rect width="100%%" height="100%%" fill="#fff"/>
<text x="10" y="20" font-size="14" font-weight="bold">How long a call waits for the lock, with holds of %[3]d ms. Shorter is better.</text>
<text x="10" y="%[4]d" fill="#555">A bar is the figure for the calls of all rounds. Its line runs from the best round to the worst. The scale is logarithmic.</text>
<g transform="translate(0 %[5]d)">
`, plotWidth, height, usualHoldScenarios[0].job.Hold.Milliseconds(), height-12, top)
	for i, row := range rows {
		y := i*rowHeight + 13
		if row.peer == "" {
			fmt.Fprintf(&s, "<text x=\"10\" y=\"%d\" font-weight=\"bold\">%s</text>\n", y, row.scenario.deployment)
		} else {
			fmt.Fprintf(&s, "<text x=\"%d\" y=\"%d\" text-anchor=\"end\">%s</text>\n", labelWidth-8, y, plotLabel(row.peer))
		}
	}
	s.WriteString(a.panel(rows, waitMedianColumn.heading, p50, labelWidth))
	s.WriteString(a.panel(rows, waitP99Column.heading, p99, labelWidth+panelWidth))
	return s.String() + "</g>\n</svg>\n"
}

// panel returns the SVG of one bar chart, with a bar for each library's wait time.
func (a results) panel(rows []plotRow, title string, share float64, left float64) string {
	var s strings.Builder
	fmt.Fprintf(&s, "<text x=\"%.0f\" y=\"0\" font-weight=\"bold\">%s</text>\n", left, title)
	bottom := len(rows)*rowHeight + 4
	for tick := 1.0; tick <= axisEnd; tick *= 10 {
		x := left + barLength(tick)
		fmt.Fprintf(&s, "<path d=\"M%.1f %d V%d\" stroke=\"#e4e4e4\"/>\n", x, rowHeight/2, bottom)
		fmt.Fprintf(&s, "<text x=\"%.1f\" y=\"%d\" text-anchor=\"middle\" fill=\"#555\">%s</text>\n", x, bottom+13, formatRounded(tick))
	}
	for i, row := range rows {
		if row.peer == "" {
			continue
		}
		wait := a.waitPercentile(row.scenario.name, row.peer, share)
		middle := i*rowHeight + rowHeight/2
		end := left
		if !math.IsNaN(wait.value) {
			end += barLength(wait.high)
			fmt.Fprintf(&s, "<rect x=\"%.0f\" y=\"%d\" width=\"%.1f\" height=\"14\" fill=\"%s\"/>\n", left, middle-7, barLength(wait.value), barColour(row.peer))
			fmt.Fprintf(&s, "<path d=\"M%.1f %d v6 m0 -3 H%.1f m0 -3 v6\" fill=\"none\" stroke=\"#222\"/>\n", left+barLength(wait.low), middle-3, end)
		}
		fmt.Fprintf(&s, "<text x=\"%.1f\" y=\"%d\">%s</text>\n", end+5, middle+4, wait)
	}
	return s.String()
}

func plotLabel(peer string) string {
	if peer == redsyncPeer {
		return "redsync's defaults"
	}
	return peerLabel(peer)
}

func barColour(peer string) string {
	switch peer {
	case distmutexPeer:
		return "#4a90d9"
	case redsyncPeer:
		return "#e8b77d"
	case idealPeer:
		return "#9ccc9c"
	}
	return "#c4ccd4"
}
