package client

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/errmask"
)

// pipelineBypassDuration is how long a node's requests stay out of shared pipelines after the node
// has refused a key whose slot is moving. go-redis pauses before it follows a redirection in a
// pipeline, which delays all other keys.
const pipelineBypassDuration = time.Second

// SlotMoves reports whether a call has failed because its slot is being moved between two nodes.
// During the move, each node refuses a command unless it has all of the command's keys, so only a
// command with a single key is sure to be served. The result is false for a client with one
// address: it follows no redirections, so the error just means that the key is on another server.
func (c *Client) SlotMoves(err error) bool { return !c.Single() && IsRedirect(err) }

// doInCluster implements Do for a node of a cluster. A command that is redirected or fails
// temporarily in the shared pipeline is sent again alone, with the retries of go-redis.
func (c *Client) doInCluster(ctx context.Context, n *Node, cmds []goredis.Cmder) error {
	if at := n.redirectedAt.Load(); at != nil && time.Since(*at) < pipelineBypassDuration {
		return c.doInOwnPipeline(ctx, cmds...)
	}
	if err := n.pipelines.do(request{ctx: ctx, cmds: cmds}); err != nil {
		return err
	}
	var again []goredis.Cmder
	for _, cmd := range cmds {
		switch err := cmd.Err(); {
		case IsRedirect(err):
			n.redirectedAt.Store(new(time.Now()))
		// Don't resend after a dial error, since the pipeline has already retried the dial.
		case err == nil, !IsTemporary(err), IsDial(err):
			continue
		}
		again = append(again, cmd)
	}
	if len(again) == 0 {
		return nil
	}
	setErrors(again, nil)
	return c.doInOwnPipeline(ctx, again...)
}

// executeShared sends one node's shared pipeline. It uses the top-level go-redis client instead of
// the node's client, so that the program's hooks run and redirections are followed.
func (c *Client) executeShared(ctx context.Context, cmds []goredis.Cmder, pipelined bool) {
	if c.Topology == Cluster {
		cmds = slices.Clone(cmds)
		for i, cmd := range cmds {
			cmds[i] = noRetryCmd{cmd}
		}
	}
	c.execute(ctx, cmds, pipelined)
}

// noRetryCmd is a command that go-redis redirects, but does not retry. Without this wrapper, if the
// first command of a cluster's pipeline failed, go-redis would resend the whole pipeline. A command
// that was also redirected would then go to two nodes at once.
type noRetryCmd struct{ goredis.Cmder }

func (noRetryCmd) NoRetry() bool { return true }

// reloadSlotsAfter reads the slot map of a cluster anew, in the background, if err shows an outage.
// A primary may have failed or left the cluster, and go-redis reloads the map by itself only once a
// minute.
func (c *Client) reloadSlotsAfter(err error) {
	if c.Below == Cluster && (IsTemporary(err) || errmask.IsContext(err) || c.LacksPrimary(err) || c.NodeRetired(err)) {
		c.cluster.ReloadState(context.Background())
	}
}

// errEmptySlotMap has the text of the error that go-redis returns if its slot map is empty.
var errEmptySlotMap = errors.New("redis: cluster has no nodes")

// eachClusterPrimary is like go-redis's ForEachMaster, which reloads the slot map first. But it
// fails if that map is empty, so that no caller concludes anything without asking a server.
func (c *Client) eachClusterPrimary(ctx context.Context, f func(context.Context, *goredis.Client) error) error {
	var asked atomic.Bool
	err := c.cluster.ForEachMaster(ctx, func(ctx context.Context, primary *goredis.Client) error {
		asked.Store(true)
		return f(ctx, primary)
	})
	if err == nil && !asked.Load() {
		return errEmptySlotMap
	}
	return err
}
