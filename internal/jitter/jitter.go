// Package jitter derives pseudo-random durations from an attempt's Owner, which is itself a random
// string. An attempt thus has no other source of randomness, so a simulation can replay the attempt
// exactly by choosing the same owners.
package jitter

import (
	"hash/fnv"
	"math/bits"
	"math/rand/v2"
	"time"
)

// Of returns owner's nth random duration below limit. The same arguments give the same result. It
// returns zero if limit is not positive.
func Of(owner string, n int, limit time.Duration) time.Duration {
	if limit <= 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write([]byte(owner))
	var random rand.PCG
	random.Seed(h.Sum64(), uint64(n))
	part, _ := bits.Mul64(random.Uint64(), uint64(limit))
	return time.Duration(part)
}
