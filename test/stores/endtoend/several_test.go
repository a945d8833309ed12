package endtoend

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// Processes lock groups of accounts, as for money transfers in both directions, and share the slots
// of a semaphore. The test runs on one server and on a quorum.
func TestGroupsAndSemaphoresLimitConcurrencyOnServers(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		t.Parallel()
		for _, nodes := range []int{1, 3} {
			servers := redistest.StartStore(t, f, nodes)
			t.Run(fmt.Sprint(nodes), func(t *testing.T) {
				var accounts, slots concurrencyChecker
				accounts.limit, slots.limit = 1, 3
				var wg sync.WaitGroup
				for i, keys := range [][]string{{"ann", "bob"}, {"bob", "ann"}, {"ann", "bob"}, {"bob", "ann"}} {
					s := newSession(t, openBackend(t, servers), nil)
					weight := []int{1, 1, 2, 3}[i]
					wg.Go(func() {
						for range 10 {
							accounts.mustRun(t, 1, func(work func() error) error {
								return s.All(keys...).Do(t.Context(), func(context.Context, *mutex.Holds) error { return work() })
							})
							slots.mustRun(t, weight, func(work func() error) error {
								return s.Semaphore("pool", 3).Do(t.Context(), weight, func(context.Context) error { return work() })
							})
						}
					})
				}
				wg.Wait()
			})
		}
	})
}

// concurrencyChecker checks that the total weight of the running jobs stays within a limit.
type concurrencyChecker struct {
	current atomic.Int64
	limit   int64
}

// mustRun lets do run one job under a lock.
func (u *concurrencyChecker) mustRun(t *testing.T, weight int, do func(work func() error) error) {
	t.Helper()
	if err := do(func() error { return u.work(weight) }); err != nil {
		t.Errorf("a job of weight %d, with a limit of %d: %v", weight, u.limit, err)
	}
}

func (u *concurrencyChecker) work(weight int) error {
	defer u.current.Add(-int64(weight))
	if now := u.current.Add(int64(weight)); now > u.limit {
		return fmt.Errorf("%d at once, and %d are allowed", now, u.limit)
	}
	time.Sleep(2 * time.Millisecond)
	return nil
}
