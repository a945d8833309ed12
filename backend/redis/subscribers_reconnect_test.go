package redis_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A call that its context cuts off ends a connection, and another server may answer
// from then on: so the subscription is made anew. Meanwhile the old one hears, or the
// next release would pass over who waits.
func TestSubscriptionLastsUntilTheNext(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		p, c := redistest.NewProxy(t, s.Addr), s.Client()
		b, other := byURL(t, p.Addr), newBackend(t, s.Client())
		b.SetHeartbeat(200 * time.Millisecond)
		warm(t, b)
		held := mustAcquire(t, other, lease("k", 20*time.Second))
		want := lease("k", 20*time.Second)
		got := queueWaiter(t, b, c, want)
		inbox := strings.Fields(c.ZRange(t.Context(), redis.HandoffKey("k"), 0, 0).Val()[0])[1]
		before := listener(t, c)
		closed := b.ClosedConns()
		// A call is not cut off if it meets a request of the waiter, or if its context ends before it is sent.
		eventually(t, "a call is cut off with its connection", func() bool {
			time.Sleep(50 * time.Millisecond) // the waiter has its answer, so the next call travels alone
			p.Delay(0, 50*time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
			defer cancel()
			_, err := b.Acquire(ctx, lease("cut off", time.Second))
			return err != nil && b.ClosedConns() != closed
		})
		deaf, longest := 0, 0 // looks in a row, one every 2 ms
		eventually(t, "another connection listens", func() bool {
			if deaf++; c.PubSubNumSub(t.Context(), inbox).Val()[inbox] > 0 {
				deaf = 0
			}
			longest = max(longest, deaf)
			now := listener(t, c)
			return now != "" && now != before && b.Listening("k")
		})
		if longest > 10 {
			t.Errorf("nobody heard, %d times in a row", longest)
		}
		mustRelease(t, other, held)
		releaseShort(t, b, (<-got).of(t, want))
	})
}
