package redis

import (
	"maps"
	"slices"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/nilcheck"
	"github.com/distmutex/distmutex/internal/redisclient"
)

// newSender returns the sender for a program's own client. It refuses a client that has
// user:password@host in place of an address. Such a client never connects, and errors, logs and
// spans would name the server by that text.
func newSender(c goredis.UniversalClient) (*client.Client, error) {
	if nilcheck.IsNil(c) {
		return nil, &backend.InvalidError{Field: "client", Reason: "is nil"}
	}
	var addrs []string
	switch c := redisclient.Below(c).(type) {
	case *goredis.Client:
		addrs = []string{c.Options().Addr}
	case *goredis.ClusterClient:
		addrs = c.Options().Addrs
	case *goredis.Ring:
		addrs = slices.Collect(maps.Values(c.Options().Addrs))
	}
	for _, addr := range addrs {
		if _, afterColon, _ := strings.Cut(addr, ":"); strings.Contains(afterColon, "@") {
			return nil, &backend.InvalidError{Field: "client", Reason: "has a URL where go-redis takes host:port; pass the URL to redis.Open or goredis.ParseURL"}
		}
	}
	return client.New(c), nil
}
