package endtoend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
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
			servers := redistest.Start(t, f, nodes)
			t.Run(fmt.Sprint(nodes), func(t *testing.T) {
				var accounts, slots concurrencyChecker
				accounts.limit, slots.limit = 1, 3
				var wg sync.WaitGroup
				for i, keys := range [][]string{{"ann", "bob"}, {"bob", "ann"}, {"ann", "bob"}, {"bob", "ann"}} {
					s, err := mutex.NewSession(openBackend(t, servers), nil)
					if err != nil {
						t.Fatal(err)
					}
					weight := []int{1, 1, 2, 3}[i]
					wg.Go(func() {
						for range 10 {
							began := time.Now()
							err := s.All(keys...).Do(t.Context(), func(context.Context, *mutex.Holds) error { return accounts.work(1) })
							if err != nil && !lostInAStall(err, began) {
								t.Errorf("accounts: %v", err)
							}
							began = time.Now()
							err = s.Semaphore("pool", 3).Do(t.Context(), weight, func(context.Context) error { return slots.work(weight) })
							if err != nil && !lostInAStall(err, began) {
								t.Errorf("weight %d: %v", weight, err)
							}
						}
					})
				}
				wg.Wait()
			})
		}
	})
}

// lostInAStall reports whether a call lost its lock, and took so long that a stall of the machine
// explains the loss. A stall of about two seconds suffices whatever the TTL, since that is the
// first term that a server grants when it passes a lock on to a waiter.
func lostInAStall(err error, began time.Time) bool {
	const passedTerm = 2 * time.Second
	return errors.Is(err, mutex.ErrLost) && time.Since(began) >= passedTerm-backend.Drift(passedTerm)
}

// concurrencyChecker checks that the total weight of the running jobs stays within a limit.
type concurrencyChecker struct {
	current atomic.Int64
	limit   int64
}

func (u *concurrencyChecker) work(weight int) error {
	defer u.current.Add(-int64(weight))
	if now := u.current.Add(int64(weight)); now > u.limit {
		return fmt.Errorf("%d at once, and %d are allowed", now, u.limit)
	}
	time.Sleep(2 * time.Millisecond)
	return nil
}
