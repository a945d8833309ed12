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

// Watch is like go-redis's Watch, and gives f a connection of its own. If the program is using all
// of its client's connections, Watch uses the spare client instead of waiting, since waiting could
// make a renewal too late.
func (c *Client) Watch(ctx context.Context, f func(*goredis.Tx) error, key string) error {
	client := c.Redis
	if c.single != nil && !c.owned {
		client = c.spare.choose(c.single)
	}
	return c.Observe(ctx, func() error { return client.Watch(ctx, f, key) })
}

// choose returns the client for a transaction. That is own, the program's client, until choose
// first finds all of its connections busy. From then on it is the spare client.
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
		// Give the spare client its own config, since the program's client modifies the original.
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
