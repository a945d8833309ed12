package redis_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
)

// Those in the queue whose processes have gone cost the others nothing, be they ever
// so many, whether the lock is released or found free.
func TestDeadInTheQueueArePassedOver(t *testing.T) {
	crowds(t, func(c *crowd) {
		for _, released := range []bool{true, false} {
			holder := c.holdEverywhere() // or a node without the lock would take the dead out at once
			for i := range 20 {
				c.each("zadd", redis.TicketQueueKey("k"), 1000+i, fmt.Sprintf("%d-dead nobody", 1000+i))
			}
			got := make(chan served, 1)
			c.queue(c.t.Context(), 1, got)
			queued := c.inQueue("k")
			if released {
				holder.Ticket = "1 1-holder" // it has waited, so it tells whose turn it is
				c.release(c.clients[0], holder)
			} else {
				c.each("del", "k")
				eventually(c.t, "the waiter polls", func() bool { return c.inQueue("k") < queued })
			}
			if !c.soon(got, unpolled) {
				c.t.Errorf("released %v: the next was not served within %v", released, unpolled)
			}
			next := c.await(got, 30*time.Second)
			c.release(c.clients[1], next.Lease)
			c.allExist("k", 0)                                           // Release waits for a majority only, and the others would refuse the next holder
			c.each("del", redis.TicketQueueKey("k"), redis.TurnKey("k")) // a node that was not asked has them still
		}
	})
}
