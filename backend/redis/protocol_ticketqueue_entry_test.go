package redis_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A refused caller keeps its place in the queue for its next attempt, even if the backend has to
// release an earlier request that got no reply.
func TestTicketQueueEntryOutlivesARefusal(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		other := newUnorderedBackend(t, direct)
		once := func(o *goredis.Options) { o.MaxRetries = -1 }
		b := newBackend(t, defaultClient(t, p.Addr, once))
		b.UseTicketQueue()
		warmUp(t, b)
		mustAcquire(t, other, newLease("k", 20*time.Second))

		want := newLease("k", 20*time.Second)
		want.Ticket = "0000000000000001"
		ctx, cancel := context.WithCancel(t.Context())
		waited := make(chan error)
		go func() { _, err := b.Wait(ctx, want); waited <- err }()
		queued := func() bool { return direct.ZCard(t.Context(), redis.TicketQueueKey("k")).Val() == 1 }
		eventually(t, "it is in the queue", queued)
		cancel()
		if err := <-waited; !errors.Is(err, context.Canceled) {
			t.Errorf("wait: %v", err)
		}

		eventually(t, "the last poll of the Wait has ended", func() bool { return b.Requests() == 0 })
		lost := p.LoseReply(1, redis.CounterKey("k"))
		if _, err := b.Acquire(t.Context(), want); err == nil || errors.Is(err, backend.ErrHeld) {
			t.Errorf("an answer that was lost came: %v", err)
		}
		<-lost
		if err := retryWhileUnknown(t, func() error { _, err := b.Acquire(t.Context(), want); return err }); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("of a lock that another holds: %v", err)
		}
		eventually(t, "the attempt is over for the server", func() bool {
			return direct.ZCard(t.Context(), redis.TombsKey("k")).Val() == 1
		})
		if !queued() {
			t.Error("its place was given up with the attempt")
		}
	})
}

// An abandoned request to join the queue may arrive after the lock was acquired and released. It
// then adds no entry.
func TestLateWaitDoesNotJoinTheQueue(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		other, b := newUnorderedBackend(t, direct), openWithLongTimeout(t, p.Addr)
		b.UseTicketQueue()
		warmUp(t, b)
		first, want := newLease("warm", 20*time.Second), newLease("k", 20*time.Second)
		first.Ticket, want.Ticket = "0000000000000001", "0000000000000002"
		if _, err := b.Wait(t.Context(), first); err != nil { // loads the script
			t.Fatal(err)
		}
		mustRelease(t, b, first)

		held := mustAcquire(t, other, newLease("k", 20*time.Second))
		p.Delay(400*time.Millisecond, 0)
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond)
		defer cancel()
		if _, err := b.Wait(ctx, want); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("wait: %v", err)
		}
		p.Delay(0, 0)
		mustRelease(t, other, held)
		mustRelease(t, b, mustAcquire(t, b, want))
		mustAcquire(t, other, newLease("k", 20*time.Second))
		time.Sleep(500 * time.Millisecond) // let the delayed request arrive
		if n := direct.ZCard(t.Context(), redis.TicketQueueKey("k")).Val(); n != 0 {
			t.Errorf("%d are in the queue", n)
		}
	})
}

// Waiters whose processes have exited don't delay the live waiters, however many of them are
// queued. That holds whether the lock is released or a poll finds it free.
func TestTicketQueueSkipsDeadWaiters(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		for _, released := range []bool{true, false} {
			// Hold the lock on all nodes, since a node on which it is free would remove the dead
			// waiters at once.
			holder := c.holdEverywhere()
			for i := range 20 {
				c.doOnAll("zadd", redis.TicketQueueKey("k"), 1000+i, fmt.Sprintf("%d-dead nobody", 1000+i))
			}
			got := make(chan waiterResult, 1)
			c.startWaiter(c.t.Context(), 1, got)
			queued := c.entryCount("k")
			if released {
				// Give the holder a ticket, as if it had queued, so that its release notifies the
				// next waiter.
				holder.Ticket = "1 1-holder"
				c.release(c.clients[0], holder)
			} else {
				c.doOnAll("del", "k")
				eventually(c.t, "the waiter polls", func() bool { return c.entryCount("k") < queued })
			}
			if !c.servedWithin(got, wakeUpLimit) {
				c.t.Errorf("released %v: the next was not served within %v", released, wakeUpLimit)
			}
			next := c.awaitNext(got, 30*time.Second)
			c.release(c.clients[1], next.Lease)
			// Wait until the key is gone from all nodes. Release waits only for a majority, and a
			// node that still had the key would refuse the next holder.
			c.awaitExists("k", 0)
			// Clear the queues for the next case. A node that got no request still has the dead
			// waiters' entries.
			c.doOnAll("del", redis.TicketQueueKey("k"), redis.TurnKey("k"))
		}
	})
}

// The next renewal restores a valid hold on a node that has lost it, even if that node has reserved
// the lock for a waiter. Otherwise the hold would stay on a bare majority for as long as anybody
// waits.
func TestRenewalRepairsANodeDespiteAReservedTurn(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		held := mustAcquire(c.t, c.clients[0], newLease("k", queueTestTTL))
		lost, owner := c.servers[0].Client(), held.Owner+"/0" // the owner on the first node
		eventually(c.t, "all have the key", func() bool { return ownerOf(lost, "k") == owner })
		lost.Set(c.t.Context(), redis.TurnKey("k"), c.clients[1].Entry("500-you"), 0)
		lost.Del(c.t.Context(), "k")
		held.Start = time.Now()
		if err := c.clients[0].Renew(c.t.Context(), held); err != nil {
			c.t.Fatal(err)
		}
		eventually(c.t, "the node is given the lock back", func() bool { return ownerOf(lost, "k") == owner })
		c.doOnAll("del", redis.TurnKey("k"))
		c.release(c.clients[0], held)
	})
}

// When a waiter acquires with a minimum token (a floor), the lock's reservation for that waiter
// must be cleared as usual. Otherwise the lock would still be reserved after its release.
func TestAcquireWithAFloorEndsItsTurn(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		c.doOnAll("set", redis.TurnKey("k"), c.clients[1].Entry("500-me"))
		mine := newLease("k", queueTestTTL)
		mine.Ticket, mine.Token = "1 500-me", backend.Token(time.Now().UnixMicro())
		c.release(c.clients[1], mustAcquire(c.t, c.clients[1], mine))
		c.release(c.clients[2], mustAcquire(c.t, c.clients[2], newLease("k", queueTestTTL)))
		c.wantNothingLeft()
	})
}
