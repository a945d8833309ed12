package client

import (
	"context"
	"strconv"

	goredis "github.com/redis/go-redis/v9"
)

// This file finds a key for each shard of a cluster. For a given prefix, a shard's key is the first
// of prefix{0}, prefix{1} and so on whose slot belongs to that shard. Clients that know the same
// slots agree on it, and need no request to find it.

// maxShardTags is how many hash tags ({0}, {1} and so on) are tried to find a key on a given shard.
// The search can fail only for a shard with very few slots.
const maxShardTags = 1 << 16

func taggedKey(prefix string, tag int) string { return prefix + "{" + strconv.Itoa(tag) + "}" }

// ShardKey returns the first key of the form prefix{n} that is on the same shard as key. It returns
// false if it finds no such key, or if the client is not for a cluster.
func (c *Client) ShardKey(ctx context.Context, prefix, key string) (string, bool) {
	if c.Topology != Cluster {
		return "", false
	}
	shard, err := c.cluster.MasterForKey(ctx, key)
	for tag := 0; err == nil && tag < maxShardTags; tag++ {
		var owner *goredis.Client
		candidate := taggedKey(prefix, tag)
		if owner, err = c.cluster.MasterForKey(ctx, candidate); err == nil && owner == shard {
			return candidate, true
		}
	}
	return "", false
}

// ShardKeys returns one key of the form prefix{tag} for each of up to n shards. It returns nil if
// the client is not for a cluster.
func (c *Client) ShardKeys(ctx context.Context, prefix string, n int) (keys []string) {
	if c.Topology != Cluster {
		return nil
	}
	found := map[*goredis.Client]bool{}
	for tag := 0; len(keys) < n && tag < maxShardTags; tag++ {
		candidate := taggedKey(prefix, tag)
		owner, err := c.cluster.MasterForKey(ctx, candidate)
		if err != nil {
			break
		}
		if !found[owner] {
			found[owner] = true
			keys = append(keys, candidate)
		}
	}
	return keys
}
