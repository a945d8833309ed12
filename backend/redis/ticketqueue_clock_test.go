package redis_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
)

// A ticket begins with the time, as most nodes have it, be the client's clock what
// it may; and it is kept.
func TestTicketsAreByTheClocksOfTheNodes(t *testing.T) {
	crowds(t, func(c *crowd) {
		holder := c.holdEverywhere()
		ctx, cancel := context.WithCancel(c.t.Context())
		defer cancel()
		began := time.Now()
		want, waited := lease("k", queueTerm), make(chan struct{})
		go func() {
			defer close(waited)
			_, _ = c.clients[1].Wait(ctx, want)
		}()
		c.allExist(redis.TicketQueueKey("k"), 1)
		cancel()
		<-waited
		for _, s := range c.servers {
			all := s.Client().ZRangeWithScores(c.t.Context(), redis.TicketQueueKey("k"), 0, -1).Val()
			if len(all) != 1 {
				c.t.Fatalf("%d are in the queue of %s", len(all), s.Addr)
			}
			ticket := fmt.Sprint(all[0].Member)
			if !strings.HasPrefix(ticket, fmt.Sprintf("%.0f-", all[0].Score)) || strings.Contains(ticket, want.Owner) {
				c.t.Errorf("ticket %q has the score %v", ticket, all[0].Score)
			}
			if came := time.UnixMicro(int64(all[0].Score)); came.Before(began.Truncate(time.Millisecond)) || came.After(time.Now()) {
				c.t.Errorf("it came at %v, want between %v and now", came, began)
			}
		}
		if err := c.clients[1].Release(c.t.Context(), want); err != nil {
			c.t.Error(err)
		}
		c.release(c.clients[0], holder)
		c.leftNothing()
	})
}
