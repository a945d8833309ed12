// Package history records and checks what the clients of a lock saw: who held which key when, by
// one clock of the machine, whether two clients ever held a key at once, and whether tokens rose.
package history

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/distmutex/distmutex/test/faults/chaos/internal/machine"
)

// Clock reads CLOCK_BOOTTIME, which all processes of a machine share, and which keeps running while
// a client's machine is suspended. Go's own monotonic clock stops then, and has its own origin.
type Clock struct {
	origin time.Time
	base   int64 // the reading of CLOCK_MONOTONIC at origin
}

// NewClock determines the origin of this process's monotonic clock.
func NewClock() Clock {
	var c Clock
	closest := time.Hour
	// Keep the closest of many pairs of readings, since the process may be paused between any two
	// readings.
	for range 100 {
		before := time.Now()
		now := machine.ReadClock(unix.CLOCK_MONOTONIC)
		if gap := time.Since(before); gap < closest {
			closest, c = gap, Clock{before, now}
		}
	}
	return c
}

// Now is the machine's time in nanoseconds.
func (c Clock) Now() int64 { return machine.ReadClock(unix.CLOCK_BOOTTIME) }

// suspendThreshold is longer than the measuring error of suspendedTime, and shorter than any
// suspension.
const suspendThreshold = 10 * time.Millisecond

// Of calls ask, and converts the result from this process's clock to the machine's clock. If the
// machine was suspended during the call, Of calls ask again, since it can't tell whether the result
// dates from before or after the suspension.
func (c Clock) Of(ask func() time.Time) int64 {
	for before := suspendedTime(); ; {
		t := ask()
		after := suspendedTime()
		if after-before < int64(suspendThreshold) {
			return c.base + int64(t.Sub(c.origin)) + after
		}
		before = after
	}
}

// suspendedTime returns how long the machine has been suspended: CLOCK_BOOTTIME minus
// CLOCK_MONOTONIC. It takes several samples and uses the quickest, since the process may be
// descheduled between two clock readings. It duplicates code of package mutex so that the checker
// stays independent.
func suspendedTime() (best int64) {
	narrow := int64(time.Hour)
	for range 20 {
		before := machine.ReadClock(unix.CLOCK_MONOTONIC)
		boot := machine.ReadClock(unix.CLOCK_BOOTTIME)
		width := machine.ReadClock(unix.CLOCK_MONOTONIC) - before
		if width < narrow {
			best, narrow = boot-before-width/2, width
		}
		if narrow < int64(100*time.Microsecond) {
			break
		}
	}
	return best
}
