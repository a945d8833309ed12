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
	runnable atomic.Uint64 // the waiting goroutines; zero unless the latest check found the process busy
}

// busyCheckLead returns how long before the end of a hold the process is checked. The check can't
// run at the loss, which must wait neither for a yield nor for the runtime's lock on its metrics.
func (m *Manager) busyCheckLead() time.Duration { return m.term.Lease.TTL / 4 }

// run makes a check, unless one is running. It blocks while the process is busy.
func (c *busyCheck) run() {
	if !c.running.CompareAndSwap(false, true) {
		return
	}
	defer c.running.Store(false)
	sample := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(sample)
	runnable := sample[0].Value.Uint64()
	began := time.Now()
	if runnable > uint64(busyPerProcessor*runtime.GOMAXPROCS(0)) {
		c.runnable.Store(runnable) // before the yield, which may outlast the hold
		sleep.YieldToReplies()
	}
	if time.Since(began) < busyYield {
		c.runnable.Store(0)
	}
}

// expiryCause returns the error that explains why the hold has just expired, or nil. In a busy
// process it names the waiting goroutines, since the renewal's error blames the store.
func (m *Manager) expiryCause() error {
	runnable := m.pool.busy.runnable.Load()
	if runnable == 0 {
		return m.renewErr
	}
	busy := fmt.Sprintf("%d goroutines of this process were waiting for a processor", runnable)
	if m.renewErr == nil {
		return errors.New(busy)
	}
	return fmt.Errorf("%s: %w", busy, m.renewErr)
}
