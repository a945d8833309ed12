package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

var _ backend.Lister = (*Backend)(nil)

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
func (b *Backend) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	prefix = strings.Clone(prefix)
	if err := backend.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	if !b.server.hasScripts {
		return nil, b.wrapError(ctx, "list", prefix, errors.ErrUnsupported)
	}
	if err := b.server.Begin(); err != nil {
		return nil, b.wrapError(ctx, "list", prefix, err)
	}
	defer b.server.Done()
	keys, err := client.Await(ctx, b.server.Client, func(ctx context.Context) ([]string, error) { return b.describedKeys(ctx, prefix) })
	if goredis.HasErrorPrefix(err, "NOPERM") {
		err = fmt.Errorf("the user needs the right +scan to list locks: %w", err)
	}
	if err != nil {
		return nil, b.wrapError(ctx, "list", prefix, err)
	}
	all, err := b.inspectAll(ctx, keys)
	if goredis.HasErrorPrefix(err, "NOPERM") {
		err = fmt.Errorf("the user may not read all of these locks, so try a longer prefix: %w", err)
	}
	if err != nil {
		return nil, b.wrapError(ctx, "list", prefix, err)
	}
	return slices.DeleteFunc(all, func(l backend.Listing) bool { return !l.Held }), nil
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
	pattern := strings.TrimSuffix(sidePrefix("holder"), "\x00") + "*"
	if b.server.Sharded() {
		return server.Scan(ctx, cursor, pattern, scanCount).Result()
	}
	page := goredis.NewScanCmd(ctx, nil, "scan", cursor, "match", pattern, "count", scanCount)
	if err := b.server.readOnPrimary(ctx, prefix, page); err != nil {
		return nil, 0, err
	}
	return page.Result()
}

// inspectAll inspects keys concurrently, so that the requests share pipelines. It stops at the
// first error.
func (b *Backend) inspectAll(ctx context.Context, keys []string) ([]backend.Listing, error) {
	all := make([]backend.Listing, len(keys))
	var (
		taken  atomic.Int64
		failed atomic.Pointer[error]
		wg     sync.WaitGroup
	)
	for range min(len(keys), listConcurrency) {
		wg.Go(func() {
			for failed.Load() == nil {
				i := int(taken.Add(1)) - 1
				if i >= len(keys) {
					return
				}
				seen, err := b.protocol.inspect(ctx, keys[i])
				if err != nil {
					failed.CompareAndSwap(nil, &err)
				}
				all[i] = backend.Listing{Key: keys[i], Inspection: seen}
			}
		})
	}
	wg.Wait()
	if err := failed.Load(); err != nil {
		return nil, *err
	}
	return all, nil
}
