package redis_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// The address of a server leads to its replica now, which was promoted, and the old
// primary lives on as a replica of that. Who still listens there hears of no grant,
// since the primary counts only its own listeners; and soon listens to the primary.
func TestWhoListensToAReplicaHearsOfNoGrant(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		servers := redistest.Start(t, f, 2, "--repl-diskless-sync-delay", "0")
		old, next := servers[0], servers[1]
		var addr atomic.Value
		addr.Store(old.Addr)
		moved := newBackend(t, defaultClient(t, old.Addr, leadingTo(&addr)))
		held := mustAcquire(t, moved, lease("k", 30*time.Second))
		want := lease("k", 20*time.Second)
		got := queueWaiter(t, moved, old.Client(), want)
		follow(t, next, old.Addr)
		eventually(t, "the replica has all", func() bool {
			return next.Client().Exists(t.Context(), "k", redis.HandoffKey("k")).Val() == 2
		})
		next.Client().Do(t.Context(), "replicaof", "no", "one")
		follow(t, old, next.Addr)
		addr.Store(next.Addr)

		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		others := newBackend(t, next.Client())
		for range 3 { // so that the lock is never free
			all.Go(func() { takeTurns(ctx, others) })
		}
		eventually(t, "the others are in the queue", func() bool {
			return next.Client().ZCard(t.Context(), redis.HandoffKey("k")).Val() >= 3
		})
		mustRelease(t, moved, held)
		last := (<-got).of(t, want)
		if ownerOf(next.Client(), "k") != want.Owner {
			t.Error("two have the lock")
		}
		cancel()
		all.Wait()
		mustRelease(t, moved, last)
	})
}

// leadingTo makes a client whose address leads to another from time to time.
func leadingTo(addr *atomic.Value) func(*goredis.Options) {
	return func(o *goredis.Options) {
		o.Dialer = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr.Load().(string))
		}
	}
}

// takeTurns waits for the lock, holds it for a moment, and so on.
func takeTurns(ctx context.Context, b *redis.Backend) {
	for ctx.Err() == nil {
		want := lease("k", 20*time.Second)
		if _, err := b.Wait(ctx, want); err == nil {
			pause(ctx, 20*time.Millisecond)
		}
		_ = b.Release(context.WithoutCancel(ctx), want)
	}
}
