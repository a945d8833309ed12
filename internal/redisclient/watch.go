package redisclient

import (
	"cmp"
	"context"
	"reflect"
	"strings"
	"sync/atomic"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/sleep"
)

// forgetsStreams is true for go-redis 9.23, which does not give a transaction its client's manager of
// streaming credentials, and then panics if the transaction's connection has to log in. This file can
// go once go.mod requires 9.24.
var forgetsStreams = strings.HasPrefix(goredis.Version(), "9.23.")

// Watch calls f with a transaction, like client.Watch. A cluster client or a Ring needs at least one key.
//
// It avoids the panic of go-redis 9.23 by giving the transaction its client's manager of streaming
// credentials. That has to happen before the first command, so Watch opens the transaction without keys, on
// the client of the key's server, and sends WATCH itself. If client is a program's own wrapper, that
// works only if Below finds a single client in it, since only the wrapper knows which server has a key.
func Watch(ctx context.Context, client goredis.UniversalClient, f func(*goredis.Tx) error, keys ...string) error {
	if !forgetsStreams {
		return client.Watch(ctx, f, keys...)
	}
	switch c := client.(type) {
	case *goredis.AutoPipeliner:
		return Watch(ctx, belowPipeliner(c), f, keys...)
	case *goredis.ClusterClient:
		// Ask the node, since the option NewClient may give each its own provider.
		if primary, err := c.MasterForKey(ctx, keys[0]); err != nil {
			return err
		} else if hasStream(primary) {
			return watchInCluster(ctx, c, primary, f, keys)
		}
	case *goredis.Ring:
		if shard, err := c.GetShardClientForKey(keys[0]); err == nil && hasStream(shard) {
			client = shard
		}
	}
	single, ok := belowPipeliner(Below(client)).(*goredis.Client)
	if !ok || !hasStream(single) {
		return client.Watch(ctx, f, keys...)
	}
	// Without keys, Watch sends nothing.
	return client.Watch(ctx, func(tx *goredis.Tx) error {
		const manager = "streamingCredentialsManager"
		privateField(tx, manager).Set(privateField(single, manager))
		if len(keys) > 0 {
			if err := tx.Watch(ctx, keys...).Err(); err != nil {
				return err
			}
		}
		return f(tx)
	})
}

func hasStream(c *goredis.Client) bool { return c.Options().StreamingCredentialsProvider != nil }

// watchInCluster runs the transaction on primary. Like the cluster client's own Watch, it backs off and
// follows a redirection if WATCH fails, and never calls f twice.
func watchInCluster(ctx context.Context, c *goredis.ClusterClient, primary *goredis.Client, f func(*goredis.Tx) error, keys []string) error {
	o := c.Options()
	for attempt := 1; ; attempt++ {
		called := false
		err := Watch(ctx, primary, func(tx *goredis.Tx) error { called = true; return f(tx) }, keys...)
		if called || attempt > o.MaxRedirects || !sleep.For(ctx, min(o.MinRetryBackoff<<attempt, o.MaxRetryBackoff)) {
			return err
		}
		movedTo, _ := goredis.IsMovedError(err)
		var named atomic.Pointer[goredis.Client]
		// Unlike ReloadState, ForEachShard waits for the new slot map.
		_ = c.ForEachShard(ctx, func(_ context.Context, node *goredis.Client) error {
			// With the option ClusterSlots, go-redis leaves a loopback host out of a node's address.
			if addr := node.Options().Addr; addr == movedTo || strings.HasPrefix(addr, ":") && strings.HasSuffix(movedTo, addr) {
				named.Store(node)
			}
			return nil
		})
		mapped, _ := c.MasterForKey(ctx, keys[0])
		primary = cmp.Or(named.Load(), mapped, primary)
	}
}

// belowPipeliner returns the client that runs the transactions of an AutoPipeliner, or else client itself.
func belowPipeliner(client goredis.UniversalClient) goredis.UniversalClient {
	if auto, ok := client.(*goredis.AutoPipeliner); ok {
		return privateField(auto, "pipeliner").Interface().(goredis.UniversalClient)
	}
	return client
}

// privateField gives access to a field of a struct of go-redis 9.23, whose fields are known for good.
func privateField(pointer any, name string) reflect.Value {
	field := reflect.ValueOf(pointer).Elem().FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}
