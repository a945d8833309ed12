package client

import (
	"context"
	"math"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/inflight"
)

// suspectAfter is less than the second that a renewal's attempt gets.
const suspectAfter = 750 * time.Millisecond

// flusher sends a command on each idle connection, after a request has had no reply for long. If its
// connection has gone silent, those probably have too. go-redis can't be told to drop them, but while
// they are busy, the next request gets a new one instead of meeting them one by one.
type flusher struct {
	active sync.Map // has the *goredis.Client of each flush in progress
}

// flush uses up to most connections of the pool that serves pipelines, or else of the main one.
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
