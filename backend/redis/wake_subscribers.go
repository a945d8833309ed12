package redis

import (
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/wake"
)

// idleHeartbeats is the number of heartbeats, a minute in all, for which a subscriber keeps its
// connection after the last wait. Even a busy program may go for some seconds without a wait, and
// would otherwise reconnect each time.
const idleHeartbeats = 20

// subscribers holds a client's Pub/Sub subscribers. A subscriber for a primary is created when a
// caller waits for a key on that primary.
type subscribers struct {
	client *client.Client

	// main is the subscriber of a client with one primary. The subscribers of shards copy its
	// settings.
	main *wake.Subscriber
}

// forKey returns the subscriber for a key.
func (s *subscribers) forKey(key string) (*wake.Subscriber, error) {
	return s.client.Subscriber(key, s.main)
}

// countableByScript reports whether a script can count all subscribers of a key's channel. That is
// impossible on a cluster, where a client may subscribe at any node. The result is also false for a
// single address, since that address may lead to a cluster.
func (s *subscribers) countableByScript() bool {
	return s.client.Below == client.Sentinels || s.client.Below == client.Ring
}

func (s *subscribers) close() {
	s.main.Close()
	s.client.CloseSubscribers()
}
