package mutex

import (
	"sync"
	"sync/atomic"
	"time"
)

// minSuspension is the shortest sleep of the machine that counts. The rounding in
// backend.Drift covers shorter ones.
const minSuspension = time.Millisecond

// sessionClock reads the monotonic clock, and for how long this machine has been suspended. Go's
// timers and durations stand still during a suspension, but a lease on a server runs on.
//
// Only differences between its readings mean anything.
type sessionClock struct {
	base time.Time
	wall int64 // of base
	read func(ahead time.Duration) time.Duration

	mu        sync.Mutex // held to change these
	known     atomic.Bool
	ahead     atomic.Int64 // of the wall clock before the monotonic one, since base
	suspended atomic.Int64 // as read then, or later
}

func newSessionClock() *sessionClock {
	now := time.Now()
	c := &sessionClock{base: now, wall: now.UnixNano(), read: suspendedSinceBoot}
	c.suspendedFor(0) // before others ask at the same time
	return c
}

// moment is one reading of the clock. A session stores times as durations since it began: a
// time.Time is three times as large, and slower to compare.
type moment struct {
	at        time.Duration // by the monotonic clock
	suspended time.Duration // for how long the machine has been suspended
}

func (c *sessionClock) now() moment { return c.moment(time.Now()) }

// moment is now, which must be fresh from time.Now.
//
// To ask the system costs a few calls of it. But a sleep puts the wall clock
// ahead of the monotonic one, and so does nothing else but setting it: both
// slew alike. So the system is asked only when that distance has changed.
func (c *sessionClock) moment(now time.Time) moment {
	return moment{now.Sub(c.base), c.suspendedFor(c.wallAhead(now))}
}

// wallAhead is how much the wall clock has gained on the monotonic one since the session began.
func (c *sessionClock) wallAhead(now time.Time) time.Duration {
	return time.Duration(now.UnixNano()-c.wall) - now.Sub(c.base)
}

// suspendedFor returns the time slept, given how far the wall clock is ahead.
func (c *sessionClock) suspendedFor(ahead time.Duration) time.Duration {
	moved := ahead - time.Duration(c.ahead.Load())
	if !c.known.Load() || moved <= -minSuspension || moved >= minSuspension {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.known.Store(true)
		c.suspended.Store(int64(c.read(ahead)))
		c.ahead.Store(int64(ahead))
	}
	return time.Duration(c.suspended.Load())
}

// suspendedBetween estimates the time slept between two instants by their wall
// clocks, where the session's clock was not read at the first.
func suspendedBetween(from, to time.Time) time.Duration {
	if d := to.Round(0).Sub(from.Round(0)) - to.Sub(from); d >= minSuspension {
		return d
	}
	return 0
}
