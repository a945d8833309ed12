package redis_test

import (
	"context"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

// checkTurnOrder checks that a one-node quorum serves waiters in ticket order. The first two
// tickets sort differently as text and as numbers.
func checkTurnOrder(t *testing.T, q, other *redis.Quorum, c *goredis.Client) {
	t.Helper()
	ctx, holder := t.Context(), mustAcquire(t, q, newLease("k", queueTestTTL))
	holder.Ticket = "1 1-holder" // act as a holder that has waited
	enqueue := func(ctx context.Context, ticket string) (backend.Lease, <-chan error) {
		want, told := newLease("k", queueTestTTL), make(chan error, 1)
		want.Ticket = "1 " + ticket
		go func() {
			_, err := other.Wait(ctx, want)
			entry := other.Entry(ticket)
			for err == nil && c.Get(ctx, redis.TurnKey("k")).Val() != entry && c.ZScore(ctx, redis.TicketQueueKey("k"), entry).Err() == nil {
				_, err = other.Wait(ctx, want) // the last Wait ended only because a poll was due
			}
			told <- err
		}()
		if !trueWithin(time.Second, func() bool { return c.ZScore(ctx, redis.TicketQueueKey("k"), other.Entry(ticket)).Err() == nil }, c) {
			t.Fatalf("noticed: %s is not in the queue", ticket)
		}
		// Wait for the waiter's subscription, since a release skips a waiter that is not
		// subscribed.
		eventually(t, "it listens", func() bool { return other.FirstNode().Listening("k") })
		return want, told
	}
	told := func(who string, told <-chan error, want bool) {
		t.Helper()
		const moment = 300 * time.Millisecond // far shorter than the polling interval
		if want && !arrivesWithin(moment, told, c) {
			t.Fatalf("noticed: %s is not told", who)
		}
		select {
		case err := <-told:
			if !want || err != nil {
				t.Fatalf("noticed: %s is told (%v)", who, err)
			}
		case <-time.After(moment):
		}
	}
	second, toSecond := enqueue(ctx, "1000-b")
	first, toFirst := enqueue(ctx, "900-a")
	told("the second", toSecond, false)
	if err := q.Release(ctx, newLease("k", queueTestTTL)); err != nil { // an owner that holds nothing
		t.Fatal(err)
	}
	stranger := newLease("k", queueTestTTL)
	stranger.Ticket = "1 2000-c"
	if err := other.Release(ctx, stranger); err != nil || c.Exists(ctx, "k").Val() != 1 {
		t.Fatalf("noticed: a stranger's release frees the lock (%v)", err)
	}
	mustRelease(t, q, holder)
	told("the first", toFirst, true)
	told("the second", toSecond, false)
	if left := c.PTTL(ctx, redis.TurnKey("k")).Val(); c.Get(ctx, redis.TurnKey("k")).Val() != other.Entry("900-a") || left <= 0 {
		t.Fatalf("noticed: it is kept for %q, %v", c.Get(ctx, redis.TurnKey("k")).Val(), left)
	}
	if n := c.ZCard(ctx, redis.TicketQueueKey("k")).Val(); n != 1 {
		t.Fatalf("noticed: %d are in the queue", n)
	}
	if err := other.Release(ctx, first); err != nil {
		t.Fatal(err)
	}
	told("the second", toSecond, true)
	got, err := other.Acquire(ctx, second)
	if err != nil {
		t.Fatalf("noticed: whose turn it is does not get the lock: %v", err)
	}
	_, toThird := enqueue(ctx, "1500-d")
	third := newLease("k", queueTestTTL)
	third.Ticket = "1 1400-e"
	// Add a waiter that is about to give up.
	c.ZAdd(ctx, redis.TicketQueueKey("k"), goredis.Z{Score: 1400, Member: q.Entry("1400-e")})
	if err := q.Release(ctx, third); err != nil || c.ZScore(ctx, redis.TicketQueueKey("k"), q.Entry("1400-e")).Err() == nil {
		t.Fatalf("noticed: who gives up keeps its place (%v)", err)
	}
	mustRelease(t, other, got)
	told("the third", toThird, true)
	if n := c.ZCard(ctx, redis.TicketQueueKey("k")).Val(); n != 0 {
		t.Fatalf("noticed: %d are in the queue", n)
	}
	c.Del(ctx, redis.TurnKey("k"))
	c.ZAdd(ctx, redis.TicketQueueKey("k"), goredis.Z{Score: 100, Member: "100-f"})
	waits, cancel := context.WithCancel(ctx)
	defer cancel()
	last, toLast := enqueue(waits, "300-g")
	if c.Get(ctx, redis.TurnKey("k")).Val() != "100-f" {
		t.Fatal("noticed: a free lock is not kept for the first")
	}
	told("the last", toLast, false)
	cancel()
	<-toLast
	mustRelease(t, other, last)
}
