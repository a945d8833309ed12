package compare_test

import (
	"maps"
	"math"
	"testing"
)

// figure names a percentage that ./measure prints.
type figure string

const (
	lost   figure = "lost"   // of the locks that were held
	failed figure = "failed" // of the calls that should succeed
	use    figure = "use"    // of the time, a contended lock was worked under
	share  figure = "share"  // the turns of the contender with the fewest, in percent of the mean
)

var figures = []figure{lost, failed, use, share}

// harm returns a number that grows as the value gets worse.
func (f figure) harm(value float64) float64 {
	if f == use || f == share {
		return -value
	}
	return value
}

// margin returns the points by which a figure may be worse than the released value.
func (f figure) margin(released float64) float64 {
	switch f {
	case lost:
		return 2
	case share:
		return max(released/3, 5)
	}
	return 5
}

// maxRuns bounds the runs of each version. If two versions are equal, all runs of one are worse than all of the
// other in one of 3,432 trials, whatever the distribution. The margin comes on top.
const maxRuns = 7

// clearlyWorse returns the figures in which the candidate's best run misses the release's worst run by more than the
// margin, and also the accepted value if there is one. It maps them to their value in that best run.
//
// A seed fixes a load, but neither the order of goroutines nor the product's jitter. So both versions
// run again for as long as a figure is under suspicion.
func clearlyWorse(candidate, release func(n int) run, accepted map[figure]float64) map[figure]float64 {
	best := make(map[figure]float64)
	tolerated := make(map[figure]float64) // as a harm
	for _, f := range figures {
		best[f], _ = candidate(0).mean(f)
		tolerated[f] = math.Inf(-1)
		if value, ok := accepted[f]; ok {
			tolerated[f] = f.harm(value)
		}
	}
	for n := 0; n < maxRuns && len(best) > 0; n++ {
		for f := range best {
			if value, _ := candidate(n).mean(f); f.harm(value) < f.harm(best[f]) {
				best[f] = value
			}
			released, _ := release(n).mean(f)
			tolerated[f] = max(tolerated[f], f.harm(released)+f.margin(released))
			if f.harm(best[f]) <= tolerated[f] {
				delete(best, f)
			}
		}
	}
	return best
}

func TestOnlyAClearDifferenceCounts(t *testing.T) {
	type values = map[figure]float64
	for _, c := range []struct {
		name               string
		figure             figure
		candidate, release []float64 // the last value repeats
		accepted, want     values
	}{
		{"more failures", failed, []float64{30, 20, 25}, []float64{1}, nil, values{failed: 20}},
		{"fewer failures", failed, []float64{1}, []float64{30}, nil, nil},
		{"within the margin", failed, []float64{5}, []float64{1}, nil, nil},
		{"lost locks", lost, []float64{3}, []float64{0}, nil, values{lost: 3}},
		{"less use", use, []float64{45}, []float64{91}, nil, values{use: 45}},
		{"more use", use, []float64{91}, []float64{45}, nil, nil},
		{"a small share has gone", share, []float64{0}, []float64{8}, nil, values{share: 0}},
		{"the candidate's bad luck", lost, []float64{30, 30, 30, 30, 30, 30, 0}, []float64{0}, nil, nil},
		{"the release's good luck", lost, []float64{30}, []float64{0, 0, 30}, nil, nil},
		{"a price", use, []float64{70}, []float64{91}, values{use: 60}, nil},
		{"beyond the price", use, []float64{50}, []float64{91}, values{use: 60}, values{use: 50}},
		{"the price of another figure", lost, []float64{9}, []float64{0}, values{failed: 50}, values{lost: 9}},
	} {
		runs := func(series []float64) func(int) run {
			return func(n int) run { return run{{Figures: values{c.figure: series[min(n, len(series)-1)]}}} }
		}
		if got := clearlyWorse(runs(c.candidate), runs(c.release), c.accepted); !maps.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
