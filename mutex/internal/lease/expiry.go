package lease

import (
	"errors"
	"fmt"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

// A process is busy if more than busyPerProcessor goroutines for each processor are waiting to run,
// and a yield to them takes busyYield or longer. The second condition rules out a burst of
// goroutines that end at once, such as the timers of many leases.
const (
	busyPerProcessor = 10
	busyYield        = 250 * time.Millisecond
)

// busyCheck finds out whether the process is too busy to read replies. A pool has one for all of its
// leases, since in a busy process many of their timers run too late to check.
type busyCheck struct {
	running  atomic.Bool
	yielding atomic.Pointer[busySample] // the running check while it yields, or nil
	finished atomic.Pointer[busySample] // the last check that has ended; nil if it had no need to yield
}

// busySample has the number of goroutines that were waiting to run, and the times of the yield.
type busySample struct {
	runnable     uint64
	began, ended time.Duration // ended is zero during the yield
}

// run makes a check, unless one is running. It blocks while the process is busy.
func (c *busyCheck) run(elapsed func() time.Duration) {
	if !c.running.CompareAndSwap(false, true) {
		return
	}
	defer c.running.Store(false)
	sample := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(sample)
	runnable := sample[0].Value.Uint64()
	if runnable <= uint64(busyPerProcessor*runtime.GOMAXPROCS(0)) {
		c.finished.Store(nil)
		return
	}
	began := elapsed()
	c.yielding.Store(&busySample{runnable: runnable, began: began}) // the yield may outlast the hold
	sleep.YieldToReplies()
	c.finished.Store(&busySample{runnable: runnable, began: began, ended: elapsed()})
	c.yielding.Store(nil)
}

// waitingBetween returns the count of a check that found the process busy in that time, or zero.
func (c *busyCheck) waitingBetween(since, now time.Duration) uint64 {
	if s := c.yielding.Load(); s != nil && now-s.began >= busyYield {
		return s.runnable
	}
	if s := c.finished.Load(); s != nil && s.ended-s.began >= busyYield && s.ended >= since {
		return s.runnable
	}
	return 0
}

// expiryCause returns the error that explains why the hold has just expired, or nil. If the process
// was busy in the second half of the term, it names the waiting goroutines, since the renewal's
// error blames the store. A load that ended earlier has left the renewals enough time.
func (m *Manager) expiryCause(now time.Duration) error {
	halfTime := m.term.Start.At + m.term.Lease.TTL/2
	runnable := m.pool.busy.waitingBetween(halfTime, now)
	if runnable == 0 {
		return m.renewErr
	}
	busy := fmt.Sprintf("%d goroutines of this process were waiting for a processor", runnable)
	if m.renewErr == nil {
		return errors.New(busy)
	}
	return fmt.Errorf("%s: %w", busy, m.renewErr)
}
