package etcd

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/distmutex/distmutex/backend"
)

// Inspect returns who holds a key, and how many wait for it. Left is rounded up to whole seconds.
// If readers hold the key, the token and the description come from the oldest reader. Inspect needs
// only the right to read.
func (b *Backend) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	if err := backend.ValidateKey(key); err != nil {
		return backend.Inspection{}, err
	}
	seen, err := b.lock(key, "").inspect(ctx)
	return seen, b.wrapError(ctx, "inspect", key, err)
}

func (l lock) inspect(ctx context.Context) (backend.Inspection, error) {
	v, err := l.read(ctx)
	switch {
	case err != nil || v.first == nil:
		return backend.Inspection{}, err
	case !v.first.isReader():
		return l.b.inspectExclusive(ctx, v.first, v.entryCount-1, v.raftTerm)
	}
	q, raftTerm, err := l.readQueue(ctx)
	if err != nil || len(q) == 0 {
		return backend.Inspection{}, err
	}
	return l.b.inspectQueue(ctx, q, raftTerm)
}

// inspectQueue describes the lock whose entries are q. q must not be empty.
func (b *Backend) inspectQueue(ctx context.Context, q queue, raftTerm uint64) (backend.Inspection, error) {
	if !q[0].isReader() {
		return b.inspectExclusive(ctx, q[0], len(q)-1, raftTerm)
	}
	holders := q.holders()
	left, err := b.longestTerm(ctx, holders, raftTerm)
	if err != nil {
		return backend.Inspection{}, err
	}
	readers := len(holders.unrevoked())
	return backend.Inspection{
		Held: true, Revoked: readers == 0, Readers: readers, Token: q[0].shownToken(), Left: left,
		Waiting: len(q[len(holders):].unrevoked()), Holder: q[0].Holder,
	}, nil
}

// longestTerm returns an upper bound for the remaining time of the readers' terms. It asks etcd
// only about readers whose whole TTL exceeds the result so far. If some reader has recently arrived
// or renewed, that takes only a few requests.
func (b *Backend) longestTerm(ctx context.Context, readers queue, raftTerm uint64) (longest time.Duration, _ error) {
	for _, e := range slices.Backward(readers) {
		if e.TTL.duration() > longest {
			left, err := b.cluster.timeToLive(ctx, e.lease, raftTerm)
			if err != nil {
				return 0, err
			}
			longest = max(longest, ttlUpperBound(left))
		}
	}
	return longest, nil
}

func (b *Backend) inspectExclusive(ctx context.Context, e *entry, waiting int, raftTerm uint64) (backend.Inspection, error) {
	left, err := b.cluster.timeToLive(ctx, e.lease, raftTerm)
	parked := e.Park != 0
	if err == nil && parked && e.Park != e.lease {
		var rest seconds
		rest, err = b.cluster.timeToLive(ctx, e.Park, raftTerm)
		parked = rest >= 0
	}
	if err != nil {
		return backend.Inspection{}, err
	}
	return backend.Inspection{
		Held: true, Revoked: e.Revoked, Parked: parked, Endless: e.lease == 0,
		Token: e.shownToken(), Left: ttlUpperBound(left), Waiting: waiting, Holder: e.Holder,
	}, nil
}

// Describe stores who holds a lease, until the lease ends. A description of more than 8 KiB is a
// *backend.InvalidError. If several readers hold the key, only the oldest reader's description is
// stored, and Inspect shows that reader.
func (b *Backend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	if err := cmp.Or(held.Validate(), validateHolder(by)); err != nil {
		return err
	}
	return b.wrapError(ctx, "describe", held.Key, b.lock(held.Key, digestOf(held)).describe(ctx, held, by))
}

// describe stores a description in the lock's oldest entry, if that is the owner's. For any later
// reader it stores nothing, since it can't find that reader's entry. Only the owner's attempt knows
// the entry's key, and describe must not use the attempt, because describe may run concurrently
// with the owner's other calls.
func (l lock) describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	v, err := l.read(ctx)
	if err != nil {
		return err
	}
	for range maxConflictRounds {
		if !v.holds() {
			if held.Reader && v.first.isReader() && !v.first.Revoked {
				return nil
			}
			return backend.ErrLost
		}
		next := *v.own
		next.Shown = held.Token
		next.Holder = &by
		if slices.Equal(next.encode(), v.own.encode()) {
			return nil
		}
		out, err := l.write(ctx, v.own, putOp(next.key, next.encode(), next.lease))
		if err != nil || out.done {
			return err
		}
		v = out.view
	}
	return errEntryKeepsChanging
}

// List returns every held key that begins with prefix, whether or not its holder was described. It
// sends one request for each key, and needs only the right to read.
func (b *Backend) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	if err := backend.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	read, err := b.scan(ctx, b.layout.locks(prefix))
	if err != nil {
		return nil, b.wrapError(ctx, "list", prefix, err)
	}
	var all []backend.Listing
	for _, key := range slices.Sorted(maps.Keys(read.queues)) {
		seen, err := b.inspectQueue(ctx, read.queues[key], read.raftTerm)
		if err != nil {
			return nil, b.wrapError(ctx, "list", prefix, err)
		}
		all = append(all, backend.Listing{Key: key, Inspection: seen})
	}
	return all, nil
}

// pageSize is the number of keys that scan reads per request. It keeps an answer below gRPC's limit
// of 4 MiB, even with the longest keys and descriptions.
const pageSize = 256

type scanResult struct {
	queues   map[string]queue // keyed by the name of the lock
	revision int64            // the revision at which the first page was read
	raftTerm uint64           // the Raft term in which the first page was read
}

// scan reads the entries whose keys begin with prefix. It reads each page at the latest revision,
// not at that of the first page, so a compaction during the scan can't make it fail.
func (b *Backend) scan(ctx context.Context, prefix string) (scanResult, error) {
	all := scanResult{queues: make(map[string]queue)}
	req := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: rangeEnd(prefix), Limit: pageSize}
	for {
		resp, _, err := b.cluster.txn(ctx, &pb.TxnRequest{Success: ops(rangeOp(req), getOp(b.layout.offset()))})
		if err != nil {
			return scanResult{}, err
		}
		if _, err := decodeOffset(firstKV(resp, 1)); err != nil {
			return scanResult{}, err
		}
		if all.revision == 0 {
			all.revision = resp.Header.Revision
			all.raftTerm = resp.Header.RaftTerm
		}
		page := resp.Responses[0].GetResponseRange()
		for _, kv := range page.Kvs {
			key, isEntry := b.layout.lockOf(string(kv.Key))
			if !isEntry {
				continue
			}
			e, err := decodeEntry(kv)
			if err != nil {
				return scanResult{}, err
			}
			all.queues[key] = append(all.queues[key], e)
		}
		if !page.More {
			break
		}
		req.Key = append(page.Kvs[len(page.Kvs)-1].Key, 0)
	}
	for _, q := range all.queues {
		slices.SortFunc(q, func(a, b *entry) int { return cmp.Compare(a.createRevision, b.createRevision) })
	}
	return all, nil
}

// readQueue returns the lock's entries, except those that were created during the scan. Otherwise
// the scan could see a new reader but miss the new writer ahead of it, and that reader would seem
// to hold the lock.
func (l lock) readQueue(ctx context.Context) (q queue, raftTerm uint64, _ error) {
	read, err := l.b.scan(ctx, l.keys.queue())
	for _, only := range read.queues {
		q = slices.DeleteFunc(only, func(e *entry) bool { return e.createRevision > read.revision })
	}
	return q, read.raftTerm, err
}
