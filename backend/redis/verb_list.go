package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	goredis "github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

const (
	scanCount       = 1000 // keys that the server examines for one SCAN
	listConcurrency = 64   // keys that List inspects at a time
)

// List returns the locks that begin with prefix and are parked, described or held by readers.
// Package mutex describes a hold when it is a second old. List omits the locks of plain mode and of
// other Redlock clients, and may miss a lock whose slot moves to another server of a cluster during
// the call. Through a wrapped client of a cluster or a Ring, it sees only one server.
//
// List walks through the whole database with SCAN, on each primary of a cluster and each shard
// of a Ring, so its cost grows with the number of all keys. The user needs the right +scan. With
// Options.Plain, List returns errors.ErrUnsupported.
func (b *Backend) List(ctx context.Context, prefix string) (held []backend.Listing, err error) {
	prefix = strings.Clone(prefix)
	if err := backend.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	err = b.call(ctx, "list", prefix, func() error {
		if !b.server.hasScripts {
			return errors.ErrUnsupported
		}
		keys, err := client.Await(ctx, b.server.Client, func(ctx context.Context) ([]string, error) { return b.describedKeys(ctx, prefix) })
		if goredis.HasErrorPrefix(err, "NOPERM") {
			return fmt.Errorf("the user needs the right +scan to list locks: %w", err)
		} else if err != nil {
			return err
		}
		held, err = b.heldAmong(ctx, keys)
		if goredis.HasErrorPrefix(err, "NOPERM") {
			return fmt.Errorf("the user may not read all of these locks, so try a longer prefix: %w", err)
		}
		return err
	})
	return held, err
}

// describedKeys returns the sorted keys with this prefix that have a description or a set of
// readers. Both records outlive the hold, so some of the keys may be free.
func (b *Backend) describedKeys(ctx context.Context, prefix string) ([]string, error) {
	var mu sync.Mutex
	found := make(map[string]struct{}) // SCAN may return a key twice
	err := b.server.EachPrimary(ctx, func(ctx context.Context, server goredis.Cmdable) error {
		for cursor := uint64(0); ; {
			names, next, err := b.scan(ctx, server, prefix, cursor)
			for _, name := range names {
				key, ok := lockOfSideKey("holder", name)
				if !ok {
					key, ok = lockOfSideKey("holders", name)
				}
				if ok && strings.HasPrefix(key, prefix) {
					mu.Lock()
					found[key] = struct{}{}
					mu.Unlock()
				}
			}
			if err != nil || next == 0 {
				return err
			}
			cursor = next
		}
	})
	return slices.Sorted(maps.Keys(found)), err
}

// scan returns one page of the names of the Redis keys that store a holder's description or a set
// of readers.
func (b *Backend) scan(ctx context.Context, server goredis.Cmdable, prefix string, cursor uint64) (names []string, next uint64, err error) {
	const pattern = sidePrefix + "holder*"
	if b.server.Sharded() {
		return server.Scan(ctx, cursor, pattern, scanCount).Result()
	}
	page := goredis.NewScanCmd(ctx, nil, "scan", cursor, "match", pattern, "count", scanCount)
	if err := b.server.readOnPrimary(ctx, prefix, page); err != nil {
		return nil, 0, err
	}
	return page.Result()
}

// heldAmong returns those keys that are held. It inspects them concurrently, so that the requests share
// pipelines, and stops at the first error.
func (b *Backend) heldAmong(ctx context.Context, keys []string) ([]backend.Listing, error) {
	all := make([]backend.Listing, len(keys))
	group, running := errgroup.WithContext(context.Background())
	group.SetLimit(listConcurrency)
	for i := 0; i < len(keys) && running.Err() == nil; i++ {
		group.Go(func() (err error) {
			all[i].Key = keys[i]
			all[i].Inspection, err = b.protocol.inspect(ctx, keys[i])
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(l backend.Listing) bool { return !l.Held }), nil
}
