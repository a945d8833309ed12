package lease

import (
	"errors"
	"fmt"
	"runtime"
	"runtime/metrics"
)

const (
	// busyPerProcessor is the number of waiting goroutines for each processor above which they are
	// the likely cause of an expiry.
	busyPerProcessor = 10

	// wokenPerLease is how many goroutines the expiry of a lease can wake: those of its timer, its
	// renewal and its holder. Leases often expire together, also in an idle process.
	wokenPerLease = 3
)

// expiryCause returns the error that explains why the lease has just expired, or nil. If the process
// is too busy to read replies in time, the error says so, since the renewal's error blames the store.
func (m *Manager) expiryCause() error {
	runnable := countRunnable()
	otherLeases := max(m.pool.size()-1, 0)
	if runnable <= busyPerProcessor*runtime.GOMAXPROCS(0)+wokenPerLease*otherLeases {
		return m.renewErr
	}
	busy := fmt.Sprintf("%d goroutines of this process were waiting for a processor", runnable)
	if m.renewErr == nil {
		return errors.New(busy)
	}
	return fmt.Errorf("%s: %w", busy, m.renewErr)
}

// countRunnable returns about how many goroutines are waiting for a processor.
func countRunnable() int {
	sample := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}
