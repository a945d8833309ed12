package redislock

import (
	"sync/atomic"
	"time"
)

// RetryStrategy sets the pauses between the tries of a call. If a release wakes the call during a
// pause, the call makes an extra try, which the strategy does not count.
//
// The strategies of this package are safe for concurrent use. But a strategy that counts tries
// keeps its count from one call to the next, so create a new strategy for each call.
type RetryStrategy interface {
	// NextBackoff returns the pause before the next try. Zero or less means no more tries.
	NextBackoff() time.Duration
}

// NoRetry allows one try.
func NoRetry() RetryStrategy { return constantStrategy{} }

// LinearBackoff always pauses for the same time.
func LinearBackoff(pause time.Duration) RetryStrategy { return constantStrategy{pause} }

type constantStrategy struct{ pause time.Duration }

func (c constantStrategy) NextBackoff() time.Duration { return c.pause }

// LimitRetry returns a strategy that pauses as s does, but gives up after n retries.
func LimitRetry(s RetryStrategy, n int) RetryStrategy {
	return &countingStrategy{pauseForCall: func(call int64) time.Duration {
		if call > int64(n) {
			return 0
		}
		return s.NextBackoff()
	}}
}

// ExponentialBackoff pauses for 4 ms, 8 ms, 16 ms and so on, up to about 19 hours. A pause is at
// least shortest. It is at most longest, unless longest is zero.
func ExponentialBackoff(shortest, longest time.Duration) RetryStrategy {
	const maxDoublings = 24
	return &countingStrategy{pauseForCall: func(call int64) time.Duration {
		pause := 4 * time.Millisecond << min(call-1, maxDoublings)
		if longest == 0 || pause < shortest {
			return max(pause, shortest)
		}
		return min(pause, longest)
	}}
}

// countingStrategy computes each pause from the number of NextBackoff calls so far, including the
// current call.
type countingStrategy struct {
	calls        atomic.Int64
	pauseForCall func(call int64) time.Duration
}

func (c *countingStrategy) NextBackoff() time.Duration { return c.pauseForCall(c.calls.Add(1)) }
