package redis

import (
	"sync"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/wake"
)

// subscribers receive the notifications for a client. The servers of a cluster forward them
// to each other, and a primary to its replicas, so one subscriber is enough. The servers of a
// Ring are independent, and each has its own.
type subscribers struct {
	all *wake.Subscriber

	mu     sync.Mutex
	shards map[*goredis.Client]*wake.Subscriber
	closed bool
}

// of returns the subscriber for a key.
func (s *subscribers) of(key string) (*wake.Subscriber, error) {
	ring, ok := s.all.Redis.(*goredis.Ring)
	if !ok {
		return s.all, nil
	}
	shard, err := ring.GetShardClientForKey(key)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, goredis.ErrClosed
	}
	if s.shards == nil {
		s.shards = make(map[*goredis.Client]*wake.Subscriber)
	}
	if s.shards[shard] == nil {
		c, config := client.New(shard), s.all.Config
		config.Redis, config.Name, config.ClosedConns = shard, c.Name, c.ClosedConns
		s.shards[shard] = wake.New(config)
	}
	return s.shards[shard], nil
}

func (s *subscribers) close() {
	s.all.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, shard := range s.shards {
		shard.Close()
	}
}
