// Package clock reads the monotonic clock, and the time for which this machine has been suspended.
// Go's timers and durations stand still during a suspension, but a lease on a server runs on.
package clock

import (
	"sync"
	"sync/atomic"
	"time"
)

// minSuspension is the shortest suspension of the machine that a Clock detects. The rounding in
// backend.Drift leaves enough margin for shorter suspensions.
const minSuspension = time.Millisecond

// Clock represents times as durations since New, because a time.Time is three times as large and
// slower to compare. Only differences between a Clock's readings are meaningful.
type Clock struct {
	base          time.Time
	baseUnixNano  int64
	readSuspended func(ahead time.Duration) time.Duration

	mu         sync.Mutex // held while changing the fields below
	cacheValid atomic.Bool
	ahead      atomic.Int64 // WallAhead at the last call of readSuspended
	suspended  atomic.Int64 // the result of the last call of readSuspended
}

// New starts a clock.
func New() *Clock {
	now := time.Now()
	c := &Clock{base: now, baseUnixNano: now.UnixNano(), readSuspended: suspendedSinceBoot}
	c.suspendedFor(0) // fill the cache before any concurrent use
	return c
}

// Moment is one reading of a Clock.
type Moment struct {
	At        time.Duration // the monotonic time since New
	Suspended time.Duration // the total time for which the machine has been suspended
}

// After returns the monotonic time at which d will have passed since m. The monotonic clock stops
// while the machine is suspended, so After subtracts any suspension between m and now.
func (m Moment) After(d time.Duration, now Moment) time.Duration {
	if slept := now.Suspended - m.Suspended; slept >= minSuspension {
		return m.At + d - slept
	}
	return m.At + d
}

// Now reads the clock.
func (c *Clock) Now() Moment { return c.Moment(time.Now()) }

// Elapsed is Now().At, but cheaper.
func (c *Clock) Elapsed() time.Duration { return time.Since(c.base) }

// Time converts a Moment.At to a time.Time.
func (c *Clock) Time(at time.Duration) time.Time { return c.base.Add(at) }

// Moment converts now to a Moment. now must be a fresh result of time.Now.
func (c *Clock) Moment(now time.Time) Moment {
	return Moment{now.Sub(c.base), c.suspendedFor(c.WallAhead(now))}
}

// WallAhead returns how much the wall clock has gained on the monotonic one since New.
func (c *Clock) WallAhead(now time.Time) time.Duration {
	return time.Duration(now.UnixNano()-c.baseUnixNano) - now.Sub(c.base)
}

// suspendedFor returns how long the machine has been suspended. ahead is the wall clock's lead over
// the monotonic clock, which changes only with a suspension or a clock step. Reading the boot clock
// takes several system calls, so the result is cached until ahead changes.
func (c *Clock) suspendedFor(ahead time.Duration) time.Duration {
	if moved := ahead - time.Duration(c.ahead.Load()); !c.cacheValid.Load() || moved.Abs() >= minSuspension {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.cacheValid.Store(true)
		c.suspended.Store(int64(c.readSuspended(ahead)))
		c.ahead.Store(int64(ahead))
	}
	return time.Duration(c.suspended.Load())
}

// Simulate makes the clock call suspended on every reading, instead of asking the system. It is for
// tests.
func (c *Clock) Simulate(suspended func() time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readSuspended = func(time.Duration) time.Duration {
		c.cacheValid.Store(false)
		return suspended()
	}
	c.cacheValid.Store(false)
}

// SuspendedBetween estimates how long the machine was suspended between two times, by comparing
// their wall and monotonic clock readings. Use it when no Moment was recorded at from.
func SuspendedBetween(from, to time.Time) time.Duration {
	if d := to.Round(0).Sub(from.Round(0)) - to.Sub(from); d >= minSuspension {
		return d
	}
	return 0
}
