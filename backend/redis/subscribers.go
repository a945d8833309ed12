package redis

import (
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/wake"
)

// subscribers receive the notifications for a client. There is a subscriber at each primary for whose
// keys somebody waits.
type subscribers struct {
	client *client.Client
	all    *wake.Subscriber // serves a client with one primary; the subscribers of shards copy its settings
}

// of returns the subscriber for a key.
func (s *subscribers) of(key string) (*wake.Subscriber, error) {
	return s.client.Subscriber(key, s.all)
}

func (s *subscribers) close() {
	s.all.Close()
	s.client.CloseSubscribers()
}
