package client

import (
	"context"
	"math"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/inflight"
)

// suspectAfter is how long a request may lack a reply before the idle connections are flushed. It is less than the
// second that one attempt of a renewal gets.
const suspectAfter = 750 * time.Millisecond

// flusher sends a command on each idle connection, after a request has had no reply for long. If that request's
// connection has gone silent, the idle connections probably have too. go-redis can't be told to drop them. But
// while they are busy, the next request gets a new connection, instead of trying the silent connections one by one.
type flusher struct {
	active sync.Map // has the *goredis.Client of each flush in progress
}

// flush sends TIME on idle connections, in the background. most limits their number. If pipelined is set, it
// flushes the pool that serves pipelines, and otherwise the main pool.
func (f *flusher) flush(calls *inflight.Counter, server *goredis.Client, pipelined bool, most uint32) {
	stats := server.PoolStats()
	if pipelined && stats.PipelineStats != nil {
		stats = (*goredis.PoolStats)(stats.PipelineStats)
	}
	if stats.IdleConns == 0 {
		return
	}
	if _, active := f.active.LoadOrStore(server, nil); active {
		return
	}
	if !calls.Begin() {
		return
	}
	go func() {
		defer calls.End()
		defer f.active.Delete(server)
		var all sync.WaitGroup
		for range min(stats.IdleConns, most) {
			ctx := context.Background()
			all.Go(func() { execute(ctx, server, []goredis.Cmder{goredis.NewTimeCmd(ctx, "time")}, pipelined) })
		}
		all.Wait()
	}()
}

// flushIfSlow flushes the pool of the server that cmds go to, unless the timer is stopped in time.
// Without shared pipelines each request takes a connection, so all of that pool may be idle.
func (c *Client) flushIfSlow(cmds []goredis.Cmder) *time.Timer {
	var key string
	if len(cmds) > 0 {
		key = firstKey(cmds[0].Args())
	}
	pipelined := len(cmds) > 1
	return time.AfterFunc(suspectAfter, func() {
		if n := c.Route(key); n != nil {
			c.flusher.flush(&c.calls, n.pipelines.redis, pipelined, math.MaxUint32)
		}
	})
}
