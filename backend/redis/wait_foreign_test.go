package redis_test

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

// eachWayToWait runs test in a bubble for each protocol that has scripts.
func eachWayToWait(t *testing.T, test func(t *testing.T, b *redis.Backend, other *goredis.Client)) {
	for _, way := range []string{"handoff", "tickets", "unordered"} {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &network{bubble: newBubble(t, 1), dice: rand.New(rand.NewPCG(1, 2))}
				b := silent(t, n.client(t), redis.Options{Unordered: way == "unordered"})
				if way == "tickets" {
					b.UseTicketQueue()
				}
				test(t, b, n.client(t))
			})
		})
	}
}

// awaitLock waits for the lock "k" until it has it.
func awaitLock(ctx context.Context, b *redis.Backend) (backend.Lease, error) {
	for {
		want := lease("k", 10*time.Second)
		want.Ticket = "1000-waiter"
		got, err := b.Wait(ctx, want)
		if err != nil || got.TTL > 0 {
			return got, err
		}
		if got, err = b.Acquire(ctx, want); !backend.IsDefinite(err) {
			return got, err
		}
	}
}

// delayAfterDelete deletes the lock "k" beside a waiter, and returns how much later that has it.
func delayAfterDelete(t *testing.T, b *redis.Backend, other *goredis.Client) time.Duration {
	t.Helper()
	const held = 300 * time.Millisecond
	began := time.Now()
	time.AfterFunc(held, func() { other.Del(t.Context(), "k") })
	got, err := awaitLock(t.Context(), b)
	if err != nil {
		t.Fatal(err)
	}
	defer mustRelease(t, b, got)
	return time.Since(began) - held
}

func TestWaiterSoonNoticesTheReleaseOfAnotherLibrary(t *testing.T) {
	eachWayToWait(t, func(t *testing.T, b *redis.Backend, other *goredis.Client) {
		// The first round finds no counter, and the others that of the round before.
		for _, expiry := range []time.Duration{8 * time.Second, 8 * time.Second, time.Hour, 0} {
			other.Set(t.Context(), "k", "foreign", expiry)
			if got := delayAfterDelete(t, b, other); got > 250*time.Millisecond {
				t.Errorf("expiry %v: got the lock after %v, want 250ms at most", expiry, got)
			}
		}
	})
}

func TestWaiterSeldomPollsBehindOurOwnHolder(t *testing.T) {
	eachWayToWait(t, func(t *testing.T, b *redis.Backend, other *goredis.Client) {
		first := mustAcquire(t, b, lease("k", 10*time.Second))
		time.AfterFunc(100*time.Millisecond, func() { _ = b.Release(t.Context(), first) })
		second, err := awaitLock(t.Context(), b)
		if err != nil {
			t.Fatal(err)
		}
		other.Set(t.Context(), "k", second.Owner, goredis.KeepTTL) // an earlier waiter has removed the mark
		if got := delayAfterDelete(t, b, other); got < 600*time.Millisecond {
			t.Errorf("the waiter polled %v after the deletion, want 600ms at least", got)
		}
	})
}
