package client

import (
	"context"
	"errors"

	goredis "github.com/redis/go-redis/v9"
)

// NodeRetired reports whether err is goredis.ErrClosed although the client is open. go-redis closes
// its own client for a node that has left a cluster or a Ring, and for a sentinel that has failed.
// A call that was about to use that node gets the error, and the next call finds another node.
func (c *Client) NodeRetired(err error) bool {
	return errors.Is(err, goredis.ErrClosed) && c.isOpen()
}

// isOpen reports whether a client of several nodes is known to be open. go-redis has no method for
// that, so isOpen makes a call with a cancelled context. The call sends nothing, and a closed
// client reports that it is closed before it checks the context.
func (c *Client) isOpen() bool {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	var err error
	switch {
	case c.Below == Cluster:
		// Ping through a subscription without channels, for which go-redis picks one of the
		// cluster's current nodes. An ordinary command would be routed by the slot map, possibly to
		// a former node whose client go-redis has closed.
		sub := c.cluster.Subscribe(ended)
		defer sub.Close()
		err = sub.Ping(ended)
	case c.Below == Ring:
		_, err = c.ring.GetShardClientForKey("")
	case c.Topology == Sentinels:
		err = c.single.Ping(ended).Err()
	default:
		return false
	}
	return !errors.Is(err, goredis.ErrClosed)
}
