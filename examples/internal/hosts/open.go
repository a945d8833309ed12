package hosts

import (
	"context"
	"fmt"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

// Servers is the help text of the flag whose value is passed to Open.
const Servers = "addresses of Redis or Valkey `servers`, separated by commas: one, or several independent ones for a quorum"

// Open connects to a comma-separated list of servers. If they form a quorum, isNew declares that
// they have never held a lock.
func Open(ctx context.Context, servers string, isNew bool) (b backend.Backend, closeAll func(context.Context) error, err error) {
	var urls []string
	for addr := range strings.SplitSeq(servers, ",") {
		switch addr = strings.TrimSpace(addr); {
		case addr == "":
			return nil, nil, fmt.Errorf("an address is empty: %q", servers)
		case !strings.Contains(addr, "://"):
			addr = "redis://" + addr
		}
		urls = append(urls, addr)
	}
	r, err := redis.Open(ctx, nil, urls...)
	if err != nil {
		return nil, nil, err
	}
	if q, ok := r.(*redis.Quorum); ok && isNew {
		if err := q.DeclareNew(ctx); err != nil {
			return nil, nil, err
		}
	}
	return r, r.Close, nil
}
