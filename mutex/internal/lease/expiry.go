package lease

import (
	"errors"
	"fmt"
	"runtime"
	"runtime/metrics"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

// This file finds out whether a hold expires because the process is too busy to read replies.

// A process is busy if more than busyPerProcessor goroutines for each processor are waiting to run,
// and a yield to them takes busyYield or longer. The second condition rules out a burst of
// goroutines that end at once, such as the timers of many leases.
const (
	busyPerProcessor = 10
	busyYield        = 250 * time.Millisecond
)

// checkBusy sets m.runnable if the process is busy. It runs on its own goroutine, when only a
// quarter of the term is left. It can't run at the loss, which must wait neither for a yield nor for
// the runtime's lock on its metrics.
func (m *Manager) checkBusy() {
	sample := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(sample)
	runnable := sample[0].Value.Uint64()
	if runnable <= uint64(busyPerProcessor*runtime.GOMAXPROCS(0)) {
		return
	}
	m.runnable.Store(runnable) // the yield may outlast the hold
	began := time.Now()
	sleep.YieldToReplies()
	if time.Since(began) < busyYield {
		m.runnable.Store(0)
	}
}

// expiryCause returns the error that explains why the hold has just expired, or nil. In a busy
// process it names the waiting goroutines, since the renewal's error blames the store.
func (m *Manager) expiryCause() error {
	runnable := m.runnable.Load()
	if runnable == 0 {
		return m.renewErr
	}
	busy := fmt.Sprintf("%d goroutines of this process were waiting for a processor", runnable)
	if m.renewErr == nil {
		return errors.New(busy)
	}
	return fmt.Errorf("%s: %w", busy, m.renewErr)
}
