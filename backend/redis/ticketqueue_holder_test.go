package redis_test

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

// A node that lost the lock of a valid hold is given it back by the next renewal,
// though it would keep it for one who waits: otherwise the hold would stay on a bare
// majority for as long as anybody waits.
func TestHoldComesBeforeTheQueue(t *testing.T) {
	crowds(t, func(c *crowd) {
		held := mustAcquire(c.t, c.clients[0], lease("k", queueTerm))
		lost, owner := c.servers[0].Client(), held.Owner+"/0" // as the first node sees it
		eventually(c.t, "all have the key", func() bool { return ownerOf(lost, "k") == owner })
		lost.Set(c.t.Context(), redis.TurnKey("k"), c.clients[1].Entry("500-you"), 0)
		lost.Del(c.t.Context(), "k")
		held.Start = time.Now()
		if err := c.clients[0].Renew(c.t.Context(), held); err != nil {
			c.t.Fatal(err)
		}
		eventually(c.t, "the node is given the lock back", func() bool { return ownerOf(lost, "k") == owner })
		c.each("del", redis.TurnKey("k"))
		c.release(c.clients[0], held)
	})
}

// One who waited may ask for a floor as well. Its turn is over when it has the lock: else
// the lock would be kept for it after its release.
func TestTurnWithAFloorIsOver(t *testing.T) {
	crowds(t, func(c *crowd) {
		c.each("set", redis.TurnKey("k"), c.clients[1].Entry("500-me"))
		mine := lease("k", queueTerm)
		mine.Ticket, mine.Token = "1 500-me", backend.Token(time.Now().UnixMicro())
		c.release(c.clients[1], mustAcquire(c.t, c.clients[1], mine))
		c.release(c.clients[2], mustAcquire(c.t, c.clients[2], lease("k", queueTerm)))
		c.leftNothing()
	})
}
