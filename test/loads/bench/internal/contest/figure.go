package contest

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// figure is the value in one table cell of doc/performance.md.
type figure struct {
	value     float64 // the value over all rounds; NaN if no round has one
	low, high float64 // the lowest and the highest value of a single round
	failed    bool
}

// failedCell is the text that a table shows for a library whose benchmark has failed.
const failedCell = "failed"

func (f figure) String() string {
	if f.failed {
		return failedCell
	}
	return formatRounded(f.value)
}

// withRange formats the value, followed by the lowest and the highest result of any round.
func (f figure) withRange() string {
	if math.IsNaN(f.value) {
		return f.String()
	}
	return fmt.Sprintf("%s (%s–%s)", f, formatRounded(f.low), formatRounded(f.high))
}

// formatRatioTo formats the ratio of two figures, with two significant digits and at most two
// decimals, or returns "–" if either is missing. It divides the rounded values that the table
// shows, so that a reader can check the result.
func (f figure) formatRatioTo(other figure) string {
	shown := func(f figure) float64 { return floatOrZero(strings.ReplaceAll(formatRounded(f.value), ",", "")) }
	v := shown(f) / shown(other)
	switch {
	case math.IsNaN(f.value) || math.IsNaN(v) || math.IsInf(v, 0):
		return "–"
	case v < 0.995:
		return fmt.Sprintf("%.2f", v)
	case v < 9.95:
		return fmt.Sprintf("%.1f", v)
	}
	return formatRounded(floatOrZero(fmt.Sprintf("%.2g", v)))
}

// formatRounded formats v with at most three significant digits, and commas between thousands. It
// returns "–" for NaN, which marks a missing figure.
func formatRounded(v float64) string {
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
