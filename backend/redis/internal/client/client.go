// Package client sends requests to Redis servers. A call returns when its context ends,
// whatever the network does, and the client keeps track of requests that were left in
// progress. It knows nothing of locks.
package client

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/inflight"
)

// Client sends requests through a go-redis client. It is safe for concurrent use.
type Client struct {
	Redis    goredis.UniversalClient
	Name     string // the address, without a password, for errors and logs
	Topology Topology
	Wrapped  bool // New got another type around the client of go-redis

	// Below is the topology of the client of go-redis that Redis is or wraps. Below decides only how waiters queue
	// and where they subscribe. Requests go through the wrapper, which may change or redirect them.
	Below Topology

	AlwaysBusy bool // for tests: Busy is true for any number of requests

	// At most one of these is set, to the go-redis client with its concrete type.
	one     *goredis.Client        // Redis itself
	cluster *goredis.ClusterClient // is Redis, or below it
	ring    *goredis.Ring          // is Redis, or below it

	only      *Node      // nil unless there is one primary
	pipelines *pipeliner // the pipeliner of that node
	shards    shards
	survey    survey
	inCluster atomic.Bool

	calls    inflight.Counter // the calls in progress, and the requests that they leave behind
	owned    bool             // Close closes Redis
	spare    spare
	flusher  flusher
	accepted atomic.Bool // a server has accepted the credentials once

	probeServed atomic.Bool // the server has answered a probe of RefusesHello, so the client's TLS settings fit
}

// New returns a Client that sends through c, and leaves c open on Close.
func New(c goredis.UniversalClient) *Client {
	client := new(Client)
	client.classify(c)
	if client.one != nil {
		client.only = client.newNode(client.one)
		client.pipelines = client.only.pipelines
	}
	return client
}

// Own makes Close close c.Redis, which FromURL made for c alone.
func (c *Client) Own() {
	c.owned = true
	if c.pipelines != nil {
		c.pipelines.foreign = false
	}
}

// DedicateConn adds a connection for uncontended calls, if url leads to one server. The
// connection may be closed when the context of its call ends, so a request that was sent on it
// may arrive later than the next one.
func (c *Client) DedicateConn(url string, base TLSSource) {
	if c.Single() {
		c.pipelines.dedicated = &dedicatedConn{options: func() *goredis.Options {
			o, _ := serverOptions(strings.TrimSpace(url), base) // the URL is valid, since FromURL has accepted it
			return o
		}}
	}
}

// WarmPool opens a connection of the pool in the background, and closes the channel when that is done or has
// failed. A client with a dedicated connection would otherwise open the pool's first connection when two calls
// first overlap, which costs a renewal several round trips.
func (c *Client) WarmPool(ctx context.Context) <-chan struct{} {
	done := make(chan struct{})
	if c.pipelines == nil || c.pipelines.dedicated == nil {
		close(done)
		return done
	}
	c.Go(func() {
		defer close(done)
		_ = c.Redis.Time(ctx).Err() // any reply will do
	})
	return done
}

// Do sends commands in order, and returns when each has its reply or an error of its own.
// When ctx ends it returns an error that Abandoned recognizes, and the commands must not be
// read any more. If no request is left in progress, it may give the error of ctx to each command instead.
// Commands that have their replies or errors may be sent again.
func (c *Client) Do(ctx context.Context, cmds ...goredis.Cmder) (err error) {
	if m := c.memberOf(ctx); m != nil {
		return m.send(cmds, nil)
	}
	switch n := c.routeAll(cmds); {
	case n == nil:
		err = c.doAlone(ctx, cmds...)
	case c.Topology == Cluster:
		err = c.doInCluster(ctx, n, cmds)
	default:
		err = n.pipelines.do(ctx, cmds)
	}
	if err == nil && !c.accepted.Load() && len(cmds) > 0 && cmds[0].Err() == nil {
		c.accepted.Store(true)
	}
	return err
}

// CredentialsLapsed reports whether err says that credentials which have worked have expired, or that new ones
// could not be fetched. Neither can happen with a fixed password.
func (c *Client) CredentialsLapsed(err error) bool {
	if !c.accepted.Load() {
		return false
	}
	// Match the error's text, since go-redis has no types for the failures of a credentials provider.
	unfetched := strings.Contains(err.Error(), "failed to resolve credentials") || strings.Contains(err.Error(), "streaming credentials")
	expired := goredis.IsAuthError(err) && hasProvider(c.Redis)
	return unfetched || expired
}

func hasProvider(client goredis.UniversalClient) bool {
	switch c := client.(type) {
	case *goredis.Client:
		o := c.Options()
		return o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
	case *goredis.ClusterClient:
		o := c.Options()
		return o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
	case *goredis.Ring:
		o := c.Options()
		return o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
	}
	return false
}

// doAlone is like Do, but shares no pipeline with other calls.
func (c *Client) doAlone(ctx context.Context, cmds ...goredis.Cmder) error {
	send := func(ctx context.Context) {
		defer c.flushIfSlow(cmds).Stop()
		c.execute(ctx, cmds, false)
		c.reloadSlots(cmds)
	}
	switch {
	case cancelled(ctx, cmds):
	case ctx.Done() == nil:
		send(ctx)
	default:
		return leaveToFinish(ctx, &c.calls, fullGrace, send)
	}
	return nil
}

// EachPrimary calls f for each server that takes writes, concurrently if there are several, and
// returns the first error.
func (c *Client) EachPrimary(ctx context.Context, f func(context.Context, goredis.Cmdable) error) error {
	each := func(ctx context.Context, server *goredis.Client) error { return f(ctx, server) }
	switch c.Topology {
	case Cluster:
		return c.cluster.ForEachMaster(ctx, each)
	case Ring:
		return c.ring.ForEachShard(ctx, each)
	}
	return f(ctx, c.Redis)
}

// Drain refuses new calls, and waits until ctx ends for those in progress.
func (c *Client) Drain(ctx context.Context) error {
	c.calls.Close()
	if c.calls.Wait(ctx) > 0 {
		return fmt.Errorf("close %s: calls are still in progress: %w", c.Name, ctx.Err())
	}
	return nil
}

// Close closes the connections that belong to the Client.
func (c *Client) Close() (err error) {
	if c.owned {
		err = c.Redis.Close()
	}
	if c.pipelines != nil && c.pipelines.dedicated != nil {
		c.pipelines.dedicated.close()
	}
	c.spare.close()
	return err
}

// ClosedConns counts the connections that were closed so far. After a connection was closed, another server may
// answer at the address.
func (c *Client) ClosedConns() uint32 {
	if c.only != nil {
		return c.only.ClosedConns()
	}
	return closedConns(c.Redis)
}

// OpenConns counts the open connections.
func (c *Client) OpenConns() int {
	stats := c.Redis.PoolStats()
	open := stats.TotalConns + 1 // add one for the dedicated connection, if there is one
	if stats.PipelineStats != nil {
		open += stats.PipelineStats.TotalConns
	}
	return int(open)
}

// closedConns counts the closed connections of both pools: go-redis has a separate pool for pipelines.
func closedConns(c goredis.UniversalClient) uint32 {
	stats := c.PoolStats()
	if stats.PipelineStats != nil {
		return stats.StaleConns + stats.PipelineStats.StaleConns
	}
	return stats.StaleConns
}

// ServerChanged notes that another server answered than was expected. For a minute all calls then use the
// pool, and not the dedicated connection. An address may lead to the new server while old connections to the
// former server stay open.
func (c *Client) ServerChanged() {
	if c.pipelines != nil && c.pipelines.dedicated != nil {
		c.pipelines.dedicated.pause(changedPause)
	}
}
