package redisclient

import (
	"context"
	"reflect"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

// forgetsStreams is true for go-redis 9.23, which does not give a transaction its client's manager of
// streaming credentials, and then panics if the transaction's connection has to log in. This file can
// go once go.mod requires 9.24.
var forgetsStreams = strings.HasPrefix(goredis.Version(), "9.23.")

// Watch is client.Watch, but also works with a StreamingCredentialsProvider in go-redis 9.23. There it
// gives the transaction the manager before the first command, as later versions do.
//
// It can't do that for a wrapper around a cluster client or a Ring: only the wrapper knows where a
// key goes, and its Watch sends the first command itself.
func Watch(ctx context.Context, client goredis.UniversalClient, f func(*goredis.Tx) error, keys ...string) error {
	if !forgetsStreams {
		return client.Watch(ctx, f, keys...)
	}
	switch c := client.(type) {
	case *goredis.AutoPipeliner:
		return Watch(ctx, belowPipeliner(c), f, keys...)
	case *goredis.ClusterClient:
		if c.Options().StreamingCredentialsProvider != nil {
			return watchInCluster(ctx, c, f, keys)
		}
	case *goredis.Ring:
		if c.Options().StreamingCredentialsProvider != nil {
			shard, err := c.GetShardClientForKey(keys[0])
			if err != nil {
				return err
			}
			client = shard
		}
	}
	single, ok := belowPipeliner(Below(client)).(*goredis.Client)
	if !ok || single.Options().StreamingCredentialsProvider == nil {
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

// watchInCluster runs the transaction on the primary of the first key. Like the cluster client's own
// Watch, it looks for that primary again if WATCH fails, and never calls f twice.
func watchInCluster(ctx context.Context, c *goredis.ClusterClient, f func(*goredis.Tx) error, keys []string) error {
	for redirects := c.Options().MaxRedirects; ; redirects-- {
		primary, err := c.MasterForKey(ctx, keys[0])
		if err != nil {
			return err
		}
		called := false
		err = Watch(ctx, primary, func(tx *goredis.Tx) error { called = true; return f(tx) }, keys...)
		if called || redirects <= 0 || ctx.Err() != nil {
			return err
		}
		// Unlike ReloadState, ForEachMaster waits for the new slot map.
		_ = c.ForEachMaster(ctx, func(context.Context, *goredis.Client) error { return nil })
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
