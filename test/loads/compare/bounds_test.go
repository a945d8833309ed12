package compare_test

import (
	"maps"
	"testing"
)

// bound is a figure that today's code has to reach, whatever the last release did. Unlike a price, it does not
// lapse, so a loss can't become the norm by being released.
type bound struct {
	kinds  pattern
	figure figure
	worst  float64 // the worst value that is accepted
}

var bounds = []bound{
	// These stores have room for every call that counts.
	{"silent/*", failed, 2},
	{"silent/*", lost, 0},
	{"hanging/*", failed, 2},
	{"hanging/*", lost, 0},
	{"slow-writes/*", failed, 2},
	{"slow-keys/*", lost, 0},
	{"spell/*", lost, 0},

	// A caller that backs off keeps no place in the store, since such places kept the lock idle: see crowd. On cas its
	// rank ends when a later waiter is called, and a quorum in memory has no order. So it is due no share on those two.
	{"pausing-loop/*", failed, 2},
	{"pausing-loop/*", lost, 0},
	{"pausing-loop/memory", share, 50},
	{"pausing-loop/memory", use, 90},
	{"pausing-loop/quorum", use, 70},
	{"pausing-loop/cas", use, 55},
}

// boundsFor returns the worst values that the bounds allow a kind of load.
func boundsFor(kind string) map[figure]float64 {
	worst := make(map[figure]float64)
	for _, b := range bounds {
		if b.kinds.covers(kind) {
			worst[b.figure] = b.worst
		}
	}
	return worst
}

// outOfBounds returns the figures that are absent or worse than allowed in each of maxRuns runs.
func outOfBounds(candidate func(n int) run, worst map[figure]float64) map[figure]float64 {
	missed := maps.Clone(worst)
	for n := 0; n < maxRuns && len(missed) > 0; n++ {
		maps.DeleteFunc(missed, func(f figure, worst float64) bool {
			value, applies := candidate(n).mean(f)
			return applies && f.harm(value) <= f.harm(worst)
		})
	}
	return missed
}

func TestOneRunHasToReachABound(t *testing.T) {
	type values = map[figure]float64
	runs := func(n int) run { return run{{Figures: values{failed: float64(10 - n), use: 60}}} }
	for _, c := range []struct{ worst, want values }{
		{values{failed: 4, use: 60}, nil},
		{values{failed: 3, use: 50}, values{failed: 3}},
		{values{use: 61}, values{use: 61}},
		{values{lost: 0}, values{lost: 0}}, // the load has no such figure
	} {
		if got := outOfBounds(runs, c.worst); !maps.Equal(got, c.want) {
			t.Errorf("bounds %v: got the misses %v, want %v", c.worst, got, c.want)
		}
	}
}
