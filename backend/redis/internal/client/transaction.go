package client

import (
	"context"
	"sync"

	goredis "github.com/redis/go-redis/v9"
)

// spareClient is a second client for the same server as the program's client. It is made when all
// of that client's connections are in use, for example by a program that blocks each with BLPOP.
type spareClient struct {
	mu     sync.Mutex
	client *goredis.Client // nil until it is needed
	closed bool
}

// Watch is like Watch of go-redis, and gives f a connection of its own. It does not wait for a
// connection that the program is using, since a renewal would come too late.
func (c *Client) Watch(ctx context.Context, f func(*goredis.Tx) error, keys ...string) error {
	if c.single != nil && !c.owned {
		return c.spare.choose(c.single).Watch(ctx, f, keys...)
	}
	return c.Redis.Watch(ctx, f, keys...)
}

// choose returns the client for a transaction: the program's client until that is first found
// busy, and the spare after that.
func (s *spareClient) choose(own *goredis.Client) *goredis.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := own.PoolStats()
	busy := stats.IdleConns == 0 && int(stats.TotalConns) >= own.Options().PoolSize
	if s.closed || s.client == nil && !busy {
		return own
	}
	if s.client == nil {
		o := *own.Options()
		o.MinIdleConns = 0
		o.ClientSideCache = nil
		o.ClientSideCacheConfig = nil
		// Don't share this config, since the program's client changes it.
		o.MaintNotificationsConfig = noMaintNotifications()
		s.client = goredis.NewClient(&o)
	}
	return s.client
}

func (s *spareClient) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.client != nil {
		s.client.Close()
	}
}
