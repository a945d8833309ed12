package compare_test

import (
	"maps"
	"testing"
)

// fixedBound is an absolute limit on one metric, whatever the last released version achieved.
// Unlike an acceptedRegression it never expires, so publishing a regression does not make it the
// new standard.
type fixedBound struct {
	kinds        kindPattern
	figure       figure
	worstAllowed float64
}

var fixedBounds = []fixedBound{
	// In these loads, the store has enough capacity for every call that is counted.
	{kinds: "silent/*", figure: failedCalls, worstAllowed: 2},
	{kinds: "silent/*", figure: lostLocks, worstAllowed: 0},
	{kinds: "hanging/*", figure: failedCalls, worstAllowed: 2},
	{kinds: "hanging/*", figure: lostLocks, worstAllowed: 0},
	{kinds: "slow-writes/*", figure: failedCalls, worstAllowed: 2},
	{kinds: "slow-keys/*", figure: lostLocks, worstAllowed: 0},
	{kinds: "spell/*", figure: lostLocks, worstAllowed: 0},

	// A caller that backs off loses its place in the store's queue, because keeping the place would
	// leave the lock idle (see the load "crowd").
	//
	// Only the memory store has a bound on smallestShare. On cas, such a caller also loses its
	// priority once a later waiter is served. An in-memory quorum does not order its waiters at
	// all.
	{kinds: "pausing-loop/*", figure: failedCalls, worstAllowed: 2},
	{kinds: "pausing-loop/*", figure: lostLocks, worstAllowed: 0},
	{kinds: "pausing-loop/memory", figure: smallestShare, worstAllowed: 50},
	{kinds: "pausing-loop/memory", figure: utilization, worstAllowed: 90},
	{kinds: "pausing-loop/quorum", figure: utilization, worstAllowed: 70},
	{kinds: "pausing-loop/cas", figure: utilization, worstAllowed: 55},
}

// boundsFor returns the worst value of each figure that fixedBounds allows for this kind of load.
func boundsFor(kind string) map[figure]float64 {
	worst := make(map[figure]float64)
	for _, b := range fixedBounds {
		if b.kinds.matches(kind) {
			worst[b.figure] = b.worstAllowed
		}
	}
	return worst
}

// missedBounds returns the bounds that none of maxRuns runs has met. A run that lacks a figure does
// not meet that figure's bound.
func missedBounds(candidate func(n int) loadRun, worst map[figure]float64) map[figure]float64 {
	missed := maps.Clone(worst)
	for n := 0; n < maxRuns && len(missed) > 0; n++ {
		maps.DeleteFunc(missed, func(f figure, worst float64) bool {
			value, applies := candidate(n).mean(f)
			return applies && f.badness(value) <= f.badness(worst)
		})
	}
	return missed
}

func TestBoundIsMetIfAnyRunReachesIt(t *testing.T) {
	type values = map[figure]float64
	runs := func(n int) loadRun { return loadRun{{Figures: values{failedCalls: float64(10 - n), utilization: 60}}} }
	for _, c := range []struct{ worst, want values }{
		{values{failedCalls: 4, utilization: 60}, nil},
		{values{failedCalls: 3, utilization: 50}, values{failedCalls: 3}},
		{values{utilization: 61}, values{utilization: 61}},
		{values{lostLocks: 0}, values{lostLocks: 0}}, // the load has no such figure
	} {
		if got := missedBounds(runs, c.worst); !maps.Equal(got, c.want) {
			t.Errorf("bounds %v: got the misses %v, want %v", c.worst, got, c.want)
		}
	}
}
