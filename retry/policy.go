// Package retry repeats the failed requests of a backend, with jittered pauses.
//
// Most programs need three names. [Middleware] is the layer that repeats requests, [FullJitter]
// chooses its pauses, and [Limit] bounds the number of retries:
//
//	policy := retry.Limit(retry.FullJitter(20*time.Millisecond, time.Second), 3)
//	locks, err := mutex.NewSession(backend.Wrap(b, retry.Middleware(policy)), nil)
//
// Always set a limit. Without one, the layer keeps trying until the context ends or the lease's TTL
// is over, so that even TryLock and Unlock take many seconds while the store is down.
//
// [Decorrelated], [Exponential] and [Constant] are other ways to choose the pauses;
// doc/middleware.md has a plot of them. Specialists can write a [Policy] of their own, from any
// back-off of github.com/cenkalti/backoff/v4.
package retry

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/cenkalti/backoff/v4"
)

// Policy makes a new back-off for each series of attempts. A BackOff has state and belongs to one
// goroutine. The Policies of this package have no state, so any number of goroutines may share
// them.
//
// A back-off's Reset is called before its first pause, as in backoff.Retry. The back-off ends the
// attempts by returning backoff.Stop.
type Policy func() backoff.BackOff

// Constant waits d each time. It panics if d is not positive.
//
// Contenders that wait equally long collide again. [FullJitter] separates them.
func Constant(d time.Duration) Policy {
	mustBeValidRange("Constant", d, d)
	return func() backoff.BackOff { return backoff.NewConstantBackOff(d) }
}

// Exponential waits initial, then twice as long each time, up to longest. It
// panics unless 0 < initial ≤ longest.
func Exponential(initial, longest time.Duration) Policy {
	mustBeValidRange("Exponential", initial, longest)
	return func() backoff.BackOff {
		return backoff.NewExponentialBackOff(
			backoff.WithInitialInterval(initial),
			backoff.WithMaxInterval(longest),
			backoff.WithMultiplier(2),
			// Turn off the default jitter, with which a wait could exceed longest.
			backoff.WithRandomizationFactor(0),
			backoff.WithMaxElapsedTime(0), // the default would give up after a while
		)
	}
}

// FullJitter waits a random time of at most what Exponential would wait. It
// panics unless 0 < base ≤ longest. It is a good choice for contenders that do
// not know of each other (M. Brooker, "Exponential Backoff And Jitter", AWS
// Architecture Blog, 2015).
func FullJitter(base, longest time.Duration) Policy {
	mustBeValidRange("FullJitter", base, longest)
	exponential := Exponential(base, longest)
	return func() backoff.BackOff { return &fullJitter{exponential()} }
}

// Decorrelated waits a random time between base and three times the previous wait, but never more
// than longest. This is the "decorrelated jitter" of the article that [FullJitter] cites.
// Decorrelated panics unless 0 < base ≤ longest.
func Decorrelated(base, longest time.Duration) Policy {
	mustBeValidRange("Decorrelated", base, longest)
	return func() backoff.BackOff { return &decorrelatedJitter{base, longest, base} }
}

// Limit gives up after n waits of p, that is after n+1 attempts. It panics if p
// is nil or n is negative.
func Limit(p Policy, n int) Policy {
	if p == nil || n < 0 {
		panic(fmt.Sprintf("retry: Limit of %d waits, or of a nil Policy", n))
	}
	return func() backoff.BackOff { return backoff.WithMaxRetries(p(), uint64(n)) }
}

func mustBeValidRange(name string, shortest, longest time.Duration) {
	if shortest <= 0 || longest < shortest {
		panic(fmt.Sprintf("retry: %s from %v to %v: want 0 < shortest ≤ longest", name, shortest, longest))
	}
}

type fullJitter struct{ backoff.BackOff }

func (j *fullJitter) NextBackOff() time.Duration { return randomBetween(1, j.BackOff.NextBackOff()) }

type decorrelatedJitter struct{ base, longest, last time.Duration }

func (d *decorrelatedJitter) Reset() { d.last = d.base }

func (d *decorrelatedJitter) NextBackOff() time.Duration {
	triple := 3 * min(d.last, math.MaxInt64/3)
	d.last = min(d.longest, randomBetween(d.base, triple))
	return d.last
}

// randomBetween returns a random duration from lo to hi, both included.
func randomBetween(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(rand.Uint64N(uint64(hi-lo)+1))
}
