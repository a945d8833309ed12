package compare_test

import (
	"maps"
	"math"
	"testing"
)

// figure names a percentage that ./measure prints.
type figure string

const (
	lostLocks   figure = "lost"   // held locks that were lost
	failedCalls figure = "failed" // calls that failed but should have succeeded
	utilization figure = "use"    // time that was spent working under a contended lock

	// smallestShare is the fewest acquisitions by any contender, relative to the mean.
	smallestShare figure = "share"
)

var figures = []figure{lostLocks, failedCalls, utilization, smallestShare}

// badness returns a number that grows as the value gets worse.
func (f figure) badness(value float64) float64 {
	if f == utilization || f == smallestShare {
		return -value
	}
	return value
}

// margin returns by how many percentage points a figure may be worse than in the released version.
func (f figure) margin(released float64) float64 {
	switch f {
	case lostLocks:
		return 2
	case smallestShare:
		return max(released/3, 5)
	}
	return 5
}

// maxRuns limits the runs of each version. If two versions are equally good, the chance that every
// run of the first is worse than every run of the second is 1 in 3,432, whatever the distribution.
// The margin makes a false alarm rarer still.
const maxRuns = 7

// findRegressions returns the figures in which the candidate has regressed, each with its value in
// the candidate's best run. A figure has regressed if that value is worse than the release's worst
// run by more than the margin. If the figure is listed in accepted, the value must also be worse
// than the listed value.
//
// Runs with the same seed still differ in the order of goroutines and in distmutex's jitter. So
// findRegressions repeats the runs of both versions while a figure seems to have regressed.
func findRegressions(candidate, release func(n int) loadRun, accepted map[figure]float64) map[figure]float64 {
	best := make(map[figure]float64)
	tolerated := make(map[figure]float64) // the highest tolerated badness
	for _, f := range figures {
		best[f], _ = candidate(0).mean(f)
		tolerated[f] = math.Inf(-1)
		if value, ok := accepted[f]; ok {
			tolerated[f] = f.badness(value)
		}
	}
	for n := 0; n < maxRuns && len(best) > 0; n++ {
		for f := range best {
			if value, _ := candidate(n).mean(f); f.badness(value) < f.badness(best[f]) {
				best[f] = value
			}
			released, _ := release(n).mean(f)
			tolerated[f] = max(tolerated[f], f.badness(released)+f.margin(released))
			if f.badness(best[f]) <= tolerated[f] {
				delete(best, f)
			}
		}
	}
	return best
}

func TestComparisonReportsOnlyClearRegressions(t *testing.T) {
	type values = map[figure]float64
	for _, c := range []struct {
		name               string
		figure             figure
		candidate, release []float64 // one value per run; later runs repeat the last value
		accepted, want     values
	}{
		{"more failures", failedCalls, []float64{30, 20, 25}, []float64{1}, nil, values{failedCalls: 20}},
		{"fewer failures", failedCalls, []float64{1}, []float64{30}, nil, nil},
		{"within the margin", failedCalls, []float64{5}, []float64{1}, nil, nil},
		{"lost locks", lostLocks, []float64{3}, []float64{0}, nil, values{lostLocks: 3}},
		{"less use", utilization, []float64{45}, []float64{91}, nil, values{utilization: 45}},
		{"more use", utilization, []float64{91}, []float64{45}, nil, nil},
		{"a small share has gone", smallestShare, []float64{0}, []float64{8}, nil, values{smallestShare: 0}},
		{"the candidate's bad luck", lostLocks, []float64{30, 30, 30, 30, 30, 30, 0}, []float64{0}, nil, nil},
		{"the release's good luck", lostLocks, []float64{30}, []float64{0, 0, 30}, nil, nil},
		{"an accepted regression", utilization, []float64{70}, []float64{91}, values{utilization: 60}, nil},
		{"beyond the accepted bound", utilization, []float64{50}, []float64{91}, values{utilization: 60}, values{utilization: 50}},
		{"the accepted bound of another figure", lostLocks, []float64{9}, []float64{0}, values{failedCalls: 50}, values{lostLocks: 9}},
	} {
		runs := func(series []float64) func(int) loadRun {
			return func(n int) loadRun { return loadRun{{Figures: values{c.figure: series[min(n, len(series)-1)]}}} }
		}
		if got := findRegressions(runs(c.candidate), runs(c.release), c.accepted); !maps.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
