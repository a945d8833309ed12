package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/sleep"
)

// wakeAllNode is a node without a queue: all its waiters get a hint when the key is free.
type wakeAllNode struct{ *remoteNode }

func (n wakeAllNode) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	// With this odd interval, a poll never coincides with a request, so goroutine scheduling can't
	// affect the result.
	const look = 70 * time.Microsecond
	for sleep.For(ctx, look) {
		if !n.stateOf(want.Key).Held {
			break
		}
	}
	return backend.Lease{}, ctx.Err()
}

// brokenQueueNode claims to keep a queue, but its Wait always fails, as if a permission were
// missing.
type brokenQueueNode struct{ *remoteNode }

func (brokenQueueNode) Queues() bool                                { return true }
func (brokenQueueNode) Clock() (ahead, _ time.Duration, known bool) { return 0, 0, true }

func (brokenQueueNode) Wait(context.Context, backend.Lease) (backend.Lease, error) {
	return backend.Lease{}, errors.New("no permission")
}

// Each of three waiters is closest to a different node, so simultaneous attempts always split the
// vote. Their retries must drift apart, so that each gets the lock.
func TestWaitersInThreeZonesDoNotLivelock(t *testing.T) {
	for name, kind := range map[string]func(*remoteNode) backend.Backend{
		"nodes wake all":    func(r *remoteNode) backend.Backend { return wakeAllNode{r} },
		"nodes can't wait":  func(r *remoteNode) backend.Backend { return r },
		"their queues fail": func(r *remoteNode) backend.Backend { return brokenQueueNode{r} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stores := []*memory.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				var waiters sync.WaitGroup
				for zone := range stores {
					var nodes []backend.Backend
					for i, store := range stores {
						way := &remoteNode{store: store, delay: 3 * ms}
						if i == zone {
							way.delay = ms
						}
						nodes = append(nodes, kind(way))
					}
					q := quorumOf(t, nodes...)
					waiters.Go(func() {
						if err := waitAcquireAndRelease(ctx, q, zone); err != nil {
							t.Errorf("the waiter in zone %d got no turn: %v", zone, err)
						}
					})
				}
				waiters.Wait()
			})
		})
	}
}

func waitAcquireAndRelease(ctx context.Context, q *quorum.Backend, waiter int) error {
	ticket := ""
	for attempt := 0; ; attempt++ {
		want := leaseFor(fmt.Sprint(waiter, "-", attempt))
		want.Ticket = ticket
		hint, err := q.Wait(ctx, want)
		if err != nil {
			return err
		}
		ticket = hint.Ticket
		want.Ticket = ticket
		if held, err := q.Acquire(ctx, want); err == nil {
			return q.Release(ctx, held)
		}
	}
}
