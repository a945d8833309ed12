package suite

import (
	"fmt"
	"time"

	"github.com/distmutex/distmutex/conformance/internal/report"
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
	c := &movedClock{t: t, lag: *t.h.clockLag}
	t.atEnd = append(t.atEnd, c.restore)
	tries := 2 // a sweep may come just in time for one try
	if t.needs&runWithinAllowance != 0 {
		tries = 1 // time is short, and longest/term has tried before
	}
	for try := 0; try < tries && c.lag == 0; try++ {
		if f := c.tryToExpire(fmt.Sprint(":clock", try)); f != (report.Finding{}) {
			t.end(f)
		}
		*t.h.clockLag = c.lag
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
	lag   time.Duration // how long the store takes to notice that a term has ended
}

func (c *movedClock) now() time.Time { return time.Now().Add(c.ahead) }

// advanceTo moves the store's clock in whole seconds, so that even a coarse clock moves exactly.
func (c *movedClock) advanceTo(at time.Time) {
	if by := at.Sub(c.now()).Truncate(time.Second); by > 0 {
		c.t.faults.moveClock(by)
		c.ahead += by
		c.t.faults.awaitRecovery()
		time.Sleep(c.lag)
	}
}

func (c *movedClock) restore() {
	if c.ahead > 0 {
		c.t.faults.moveClock(-c.ahead)
		c.ahead = 0
	}
}

// tryToExpire returns the zero finding if advancing the clock expires a lease. Otherwise it leaves
// a note for the report: the backend may go by its clients' clocks or a monotonic clock, or be a
// quorum of which only a minority's clocks move.
func (c *movedClock) tryToExpire(keySuffix string) report.Finding {
	const term = 5 * time.Minute // outlasts a slow MoveClock and the wait for a late store
	t := c.t
	t.faults.awaitRecovery()
	held := t.mustAcquire(t.b, t.newLeaseOf(t.key+keySuffix, term))
	defer t.faults.awaitRecovery()
	defer c.restore()
	c.advanceTo(c.now().Add(time.Hour + t.h.Late)) // the lateness may grow with the term
	isFree := func() bool {
		t.terms.skipAhead(0) // in virtual time, the wait must not use up the time-out
		return peerCanAcquire(t, keySuffix)
	}
	if !isFree() {
		c.lag = t.h.expectedLate() + briefWait
	}
	switch {
	case !stall.Eventually(c.lag+10*briefWait, isFree):
		t.seen.IgnoresClock = true
		return report.Finding{Result: report.NotApplicable, Why: "the clock that Faults.MoveClock moves ends no term, so days can't pass"}
	case !time.Now().Before(held.Until()):
		t.seen.IgnoresClock = true
		return report.Unchecked("a term ended by itself before the store had noticed Faults.MoveClock")
	}
	return report.Finding{}
}
