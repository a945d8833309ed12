package manual_test

import (
	"flag"
	"fmt"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/retry"
)

var redraw = flag.Bool("redraw", false, "rewrite the plot of the retry policies")

const (
	plotFile        = repoRoot + "/doc/retry-pauses.svg"
	pausesPerSeries = 10
	seriesPerPolicy = 20_000

	// plotSlackPx is how far a height may differ from the stored plot, since two of the policies
	// are random.
	plotSlackPx = 4
)

func TestPlotShowsThePolicies(t *testing.T) {
	drawn := plotPolicies()
	if *redraw {
		if err := os.WriteFile(plotFile, []byte(drawn), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	stored, err := os.ReadFile(plotFile)
	if err != nil {
		t.Fatal(err)
	}
	const advice = "run go test ./test/repo/manual -run TestPlot -redraw"
	height := regexp.MustCompile(`(?:y1|y2|cy)="(\d+)"`)
	if height.ReplaceAllString(drawn, "") != height.ReplaceAllString(string(stored), "") {
		t.Fatalf("the plot has other labels or shapes than its generator; %s", advice)
	}
	storedHeights := height.FindAllStringSubmatch(string(stored), -1)
	for i, m := range height.FindAllStringSubmatch(drawn, -1) {
		want, _ := strconv.Atoi(m[1])
		got, _ := strconv.Atoi(storedHeights[i][1])
		if max(got-want, want-got) > plotSlackPx {
			t.Fatalf("the plot has %s where the policies give %s; %s", storedHeights[i][0], m[0], advice)
		}
	}
}

// plotPolicies returns an SVG with a chart for each retry policy, which shows the range of each
// successive retry delay.
func plotPolicies() string {
	const first, longest = 20 * time.Millisecond, time.Second
	var svg strings.Builder
	draw := func(format string, args ...any) { fmt.Fprintf(&svg, format+"\n", args...) }
	y := func(d time.Duration) int { return 200 - int(52*math.Log10(max(1, d.Seconds()*1000))) }

	draw(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 760 250" width="760" height="250" font-family="sans-serif" font-size="12" text-anchor="middle">`)
	draw(`<title>The first ten pauses of each retry policy</title>`)
	draw(`<rect width="760" height="250" fill="#fff"/>`)
	draw(`<text x="405" y="242">the number of the pause (dot: the mean; bar: from the shortest to the longest)</text>`)
	for d := time.Millisecond; d <= longest; d *= 10 {
		draw(`<line x1="56" x2="752" y1="%d" y2="%[1]d" stroke="#ccc"/>`, y(d))
		draw(`<text x="50" y="%d" text-anchor="end">%v</text>`, y(d)+4, d)
	}
	for panel, p := range []struct {
		name   string
		policy retry.Policy
	}{
		{fmt.Sprintf("Constant(%v)", first), retry.Constant(first)},
		{fmt.Sprintf("Exponential(%v, %v)", first, longest), retry.Exponential(first, longest)},
		{fmt.Sprintf("FullJitter(%v, %v)", first, longest), retry.FullJitter(first, longest)},
		{fmt.Sprintf("Decorrelated(%v, %v)", first, longest), retry.Decorrelated(first, longest)},
	} {
		left := 68 + 180*panel
		draw(`<text x="%d" y="22">%s</text>`, left+67, p.name)
		for i, pause := range samplePauses(p.policy) {
			x := left + 15*i
			draw(`<line x1="%d" x2="%[1]d" y1="%d" y2="%d" stroke="#a3c4e8" stroke-width="8"/>`, x, y(pause.shortest), y(pause.longest))
			draw(`<circle cx="%d" cy="%d" r="3.5" fill="#2b6cb0"/>`, x, y(pause.sum/seriesPerPolicy))
			draw(`<text x="%d" y="218" font-size="10">%d</text>`, x, i+1)
		}
	}
	draw(`</svg>`)
	return svg.String()
}

type pauseSample struct{ shortest, longest, sum time.Duration }

func samplePauses(policy retry.Policy) (pauses [pausesPerSeries]pauseSample) {
	for series := range seriesPerPolicy {
		backOff := policy()
		for i := range pauses {
			d, p := backOff.NextBackOff(), &pauses[i]
			if series == 0 || d < p.shortest {
				p.shortest = d
			}
			p.longest = max(p.longest, d)
			p.sum += d
		}
	}
	return pauses
}
