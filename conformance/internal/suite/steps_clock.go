package suite

import (
	"time"

	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// caseClock lets a case read and advance the store's time, expressed in the client's time.
type caseClock interface {
	now() time.Time
	advanceTo(time.Time) // does nothing if that time has passed
}

// fastClock returns a clock that lets days pass at once. The case must have needTimeJump.
func fastClock(t *trial) caseClock {
	if t.virtual {
		return localClock{t}
	}
	c := &movedClock{t: t}
	t.atEnd = append(t.atEnd, c.restore)
	if !c.expiresLeases(0) {
		t.notChecked("Faults.MoveClock ends no term, so long terms can pass only in virtual time")
	}
	return c
}

// localClock lets time pass by sleeping.
type localClock struct{ t *trial }

func (localClock) now() time.Time { return time.Now() }

func (c localClock) advanceTo(at time.Time) {
	for c.t.virtual && time.Now().Before(at) {
		if c.t.h.watchdog.elapsed() > wakeUpTimeout {
			c.t.notChecked("timers fire so often that days of virtual time take too long")
		}
		c.t.terms.skipAhead(min(time.Until(at), time.Hour))
	}
	sleepUntil(at)
}

// movedClock lets time pass by Faults.MoveClock.
type movedClock struct {
	t     *trial
	ahead time.Duration
}

func (c *movedClock) now() time.Time { return time.Now().Add(c.ahead) }

// advanceTo moves the store's clock in whole seconds, so that even a coarse clock moves exactly.
func (c *movedClock) advanceTo(at time.Time) {
	if by := at.Sub(c.now()).Truncate(time.Second); by > 0 {
		c.t.faults.moveClock(by)
		c.ahead += by
		c.t.faults.awaitRecovery()
	}
}

func (c *movedClock) restore() {
	if c.ahead > 0 {
		c.t.faults.moveClock(-c.ahead)
		c.ahead = 0
	}
}

// expiresLeases reports whether advancing the clock expires a lease, giving the store the time
// sweep to notice. No lease expires if the clock is monotonic, or moves on a minority of nodes.
func (c *movedClock) expiresLeases(sweep time.Duration) bool {
	t := c.t
	t.faults.awaitRecovery()
	want := t.newLeaseOf(t.key+":clock", longTTL)
	held := t.mustAcquire(t.b, want)
	defer t.faults.awaitRecovery()
	defer c.restore()
	c.advanceTo(c.now().Add(held.TTL + t.allowedLate + promptCallLimit))
	ended := stall.Eventually(sweep+10*briefWait, func() bool { return peerCanAcquire(t, ":clock") })
	return ended && time.Now().Before(held.Until())
}
