package client

import (
	"context"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

const (
	surveyInterval = time.Second // between the beginnings of two surveys, and the time for their answers
	surveyedSlots  = 8           // are spread over the cluster, so some belong to other shards than the one that has failed
)

// shardSurvey finds out whether the outage of a cluster's shard has spared other shards.
type shardSurvey struct {
	running     atomic.Bool
	othersServe atomic.Bool // the last result
}

// OtherShardsServe is called when key's shard is unavailable. It reports whether another shard of the cluster
// was in service after the last such failure. It never blocks, and asks again in the background.
func (c *Client) OtherShardsServe(key string) bool {
	if c.Topology != Cluster {
		return false
	}
	if c.survey.running.CompareAndSwap(false, true) {
		go c.surveyShards(key) // it changes nothing, so Drain need not wait for it
	}
	return c.survey.othersServe.Load()
}

// surveyShards sends a read of key to a few primaries. One that lacks the key's slot answers MOVED, unless the
// cluster as a whole is down. That needs no right which a lock does not need.
func (c *Client) surveyShards(key string) {
	ctx, cancel := context.WithTimeout(context.Background(), surveyInterval)
	defer cancel()
	redirects := make(chan struct{}, surveyedSlots)
	asked := map[*goredis.Client]bool{}
	for tag := range surveyedSlots {
		primary, err := c.cluster.MasterForKey(ctx, taggedKey("", tag))
		if err != nil {
			break
		}
		if asked[primary] {
			continue
		}
		asked[primary] = true
		go func() {
			if goredis.HasErrorPrefix(primary.PTTL(ctx, key).Err(), "MOVED") {
				redirects <- struct{}{}
			}
		}()
	}
	select {
	case <-redirects:
		c.survey.othersServe.Store(true)
		<-ctx.Done()
	case <-ctx.Done():
		c.survey.othersServe.Store(false)
	}
	c.survey.running.Store(false)
}
