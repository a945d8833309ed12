package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// checkPrefix warns if existing keys suggest that the URL has the wrong prefix. prefix ends with a
// slash. Keys that this user may not read are ignored.
func checkPrefix(ctx context.Context, kv clientv3.KV, prefix string, cluster *serverFindings) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	twin, hasSlash := strings.CutPrefix(prefix, "/")
	if !hasSlash {
		twin = "/" + prefix
	}
	if hasLocks(ctx, kv, twin) {
		cluster.add(AtRisk, "has locks under the prefix %q, which those under this URL's prefix %q do not exclude: "+
			"to share them write etcd://HOST/%s, or delete their keys if nobody uses them", twin, prefix, strings.TrimSuffix(twin, "/"))
	}
	for i, c := range prefix {
		if c == '/' && i > 0 && hasConcurrencyMutex(ctx, kv, prefix[:i]) {
			cluster.add(AtRisk, "has a concurrency.Mutex or Election named %q, which waits for ever for the keys under %q: "+
				"choose a prefix outside of it, and delete those keys", prefix[:i], prefix)
		}
	}
}

// hasLocks reports whether the etcd backend has stored data under prefix: a lock, or the key
// "offset" from which it computes tokens.
func hasLocks(ctx context.Context, kv clientv3.KV, prefix string) bool {
	if offset, err := kv.Get(ctx, prefix+"offset"); err == nil && len(offset.Kvs) > 0 {
		return true
	}
	locks, err := kv.Get(ctx, prefix+"locks/", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(1))
	return err == nil && len(locks.Kvs) > 0 && strings.Contains(string(locks.Kvs[0].Key), "/queue/")
}

// hasConcurrencyMutex reports whether a client of etcd's package concurrency holds or waits for the
// lock name. Such a client's key consists of name, a slash, and the client's lease ID in
// hexadecimal.
func hasConcurrencyMutex(ctx context.Context, kv clientv3.KV, name string) bool {
	found, err := kv.Get(ctx, name+"/0", clientv3.WithRange(name+"/g"), clientv3.WithLimit(100))
	return err == nil && slices.ContainsFunc(found.Kvs, func(entry *mvccpb.KeyValue) bool {
		return string(entry.Key) == fmt.Sprintf("%s/%x", name, entry.Lease) && entry.Lease != 0
	})
}
