package sim

import "time"

// randStream is a stream of random numbers (splitmix64) that depends only on the seed and IDs that
// it was created with.
type randStream struct{ x uint64 }

func newRandStream(seed int64, ids ...int) randStream {
	r := randStream{uint64(seed)}
	for _, id := range ids {
		r.x = r.next() ^ uint64(id)
	}
	r.next()
	return r
}

func (r *randStream) next() uint64 {
	r.x += 0x9e3779b97f4a7c15
	return mix(r.x)
}

func mix(z uint64) uint64 {
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// intN returns a number in [0, n).
func (r *randStream) intN(n int) int { return int(r.next() >> 1 % uint64(n)) }

// percent returns true with a probability of p per cent.
func (r *randStream) percent(p int) bool { return r.intN(100) < p }

// below returns a random duration in [0, d), with nanosecond resolution.
func (r *randStream) below(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return time.Duration(r.intN(int(d)))
}

func (r *randStream) between(lo, hi time.Duration) time.Duration { return lo + r.below(hi-lo) }

// plusOrMinus returns a number from -most to most.
func (r *randStream) plusOrMinus(most int) int { return r.intN(2*most+1) - most }

// subset returns a bit set that contains each number below n with a probability of p per cent.
func (r *randStream) subset(n, p int) (set uint) {
	for i := range n {
		if r.percent(p) {
			set |= 1 << i
		}
	}
	return set
}
