package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

// errRingMoved is the temporary error for a key that a Ring would send to a stand-in, which knows
// nothing of the key's lock.
var errRingMoved = errors.New("the Ring can't reach the server of this key")

// doInRing implements Do for a Ring. n is the node of cmds, or nil if that is not known.
func (c *Client) doInRing(ctx context.Context, n *Node, cmds []goredis.Cmder) (err error) {
	key := firstKey(cmds[0].Args())
	if c.ringMoves(key) {
		return errRingMoved
	}
	if n == nil {
		err = c.doInOwnPipeline(ctx, cmds...)
	} else {
		err = n.pipelines.do(request{ctx: ctx, cmds: cmds})
	}
	if err == nil && c.ringMoves(key) { // the reply may be the stand-in's
		return errRingMoved
	}
	return err
}

// ringMoves reports whether the Ring sends a key to another server than it does while all its servers
// are up.
func (c *Client) ringMoves(key string) bool {
	o := c.ring.Options()
	if key == "" || c.ring.Len() >= len(o.Addrs) {
		return false
	}
	now, err := c.ring.GetShardClientForKey(key)
	return err == nil && now.Options().Addr != o.Addrs[o.NewConsistentHash(slices.Sorted(maps.Keys(o.Addrs))).Get(HashedPart(key))]
}

// HashedPart returns what a cluster or a Ring hashes to find a key's server: the key's hash tag, or
// the whole key if it has none.
func HashedPart(key string) string {
	_, after, _ := strings.Cut(key, "{")
	if tag, _, ok := strings.Cut(after, "}"); ok && tag != "" {
		return tag
	}
	return key
}
