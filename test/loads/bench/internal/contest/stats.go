package contest

import (
	"math"
	"slices"
)

// quantile returns the q-quantile, interpolating between the two nearest values. It returns NaN if
// there are no values.
func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return math.NaN()
	}
	s := slices.Sorted(slices.Values(values))
	at := q * float64(len(s)-1)
	low := int(at)
	if low == len(s)-1 {
		return s[low]
	}
	return s[low] + (at-float64(low))*(s[low+1]-s[low])
}

// percentile returns the nearest-rank percentile, for example the 99th if share is 0.99, or NaN if
// there are no values. It does not interpolate, so the percentile of pooled rounds always lies
// between the percentiles of the single rounds.
func percentile(values []float64, share float64) float64 {
	if len(values) == 0 {
		return math.NaN()
	}
	rank := int(math.Ceil(share * float64(len(values))))
	return slices.Sorted(slices.Values(values))[rank-1]
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}

// jainIndex returns Jain's fairness index: 1 if all shares are equal, 1/n if one has
// everything, and NaN if all are zero.
func jainIndex(shares []float64) float64 {
	var squares float64
	for _, s := range shares {
		squares += s * s
	}
	total := sum(shares)
	return total * total / (float64(len(shares)) * squares)
}
