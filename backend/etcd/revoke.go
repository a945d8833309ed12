package etcd

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/distmutex/distmutex/backend"
)

// Revoke marks the holder's entry as revoked. The entry stays until the etcd lease of the holder's
// term expires. So nobody else gets the lock while the holder may still rely on it, even if a
// renewal is under way. left is rounded up to whole seconds.
//
// Readers may have different tokens. The token of any reader that still holds the lock revokes all
// readers.
func (b *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	if err := backend.ValidateKey(key); err != nil {
		return 0, err
	}
	left, err = b.lock(key, "").revoke(ctx, token)
	return left, b.wrapError(ctx, "revoke", key, err)
}

func (l lock) revoke(ctx context.Context, token backend.Token) (time.Duration, error) {
	v, err := l.read(ctx)
	if err != nil {
		return 0, err
	}
	if v.first.isReader() {
		return l.revokeReaders(ctx, token)
	}
	for range maxConflictRounds {
		e := v.first
		switch {
		case e == nil || e.isReader() || e.shownToken() != token:
			return 0, backend.ErrLost
		case e.Revoked:
			left, err := l.b.cluster.timeToLive(ctx, e.lease, v.raftTerm)
			return ttlUpperBound(left), err
		}
		spend, err := l.markSpentOp(ctx, e)
		if err != nil {
			return 0, err
		}
		next := e.revoked()
		out, err := l.write(ctx, e, putOp(e.key, next.encode(), next.lease), spend)
		if isLeaseGone(err) { // the term is over, and only a park has kept the entry
			out, err = l.write(ctx, e, deleteKey(e.key), spend)
		}
		if err != nil {
			return 0, err
		}
		v = out.view
		gone := v.first == nil || v.first.createRevision != e.createRevision
		if gone || v.first.Revoked {
			l.b.discardLease(ctx, e.Park)
		}
		if gone && (out.done || out.inFlight) {
			return 0, nil
		}
	}
	return 0, errEntryKeepsChanging
}

// revokeBatchSize is the number of readers in one transaction. etcd allows 128 operations by
// default.
const revokeBatchSize = 64

// revokeReaders marks the readers that hold the lock as revoked. It repeats until none is left
// unrevoked. New readers can't prolong that, since the first transaction keeps them out.
func (l lock) revokeReaders(ctx context.Context, token backend.Token) (time.Duration, error) {
	begun := false
	for range maxConflictRounds {
		q, raftTerm, err := l.readQueue(ctx)
		if err != nil {
			return 0, err
		}
		readers := q.readersToRevoke(token, begun)
		rest := readers.unrevoked()
		switch {
		case readers == nil && !begun:
			return 0, backend.ErrLost
		case len(rest) == 0:
			return l.b.longestTerm(ctx, readers, raftTerm)
		}
		marked, err := l.markReadersRevoked(ctx, rest)
		if err != nil {
			return 0, err
		}
		begun = begun || marked
	}
	return 0, errEntryKeepsChanging
}

// markReadersRevoked revokes each reader whose entry is unchanged, and reports whether it may have
// revoked any.
func (l lock) markReadersRevoked(ctx context.Context, readers queue) (marked bool, _ error) {
	longest := slices.MaxFunc(readers, func(a, b *entry) int { return cmp.Compare(a.TTL, b.TTL) })
	spent, err := l.b.cluster.grantLease(ctx, longest.TTL+spentKeyMargin)
	if err != nil {
		return false, err
	}
	for some := range slices.Chunk(readers, revokeBatchSize) {
		resp, inFlight, err := l.b.cluster.txn(ctx, l.revokeReadersTxn(some, spent))
		if err != nil {
			return false, err
		}
		succeeded := func(r *pb.ResponseOp) bool { return r.GetResponseTxn().GetSucceeded() }
		marked = marked || inFlight || slices.ContainsFunc(resp.Responses, succeeded)
	}
	return marked, nil
}

// unrevokedSince returns the condition that the lock has had no Revoke and no Transfer after the
// given revision. It checks the "spent" keys. Every version of this package writes such a key only
// together with the entry of a current holder. So if a new "spent" key appears while a reader holds
// the lock, a reader of the same hold was revoked.
func (l lock) unrevokedSince(revision int64) *pb.Compare {
	return unwrittenSince(prefixRange(l.keys.spent("")), revision)
}

// read is like lock.read. In addition, if the owner is a reader and another reader of the same hold
// was revoked, read revokes the owner too. That completes a Revoke that has failed halfway.
func (a *attempt) read(ctx context.Context) (*view, error) {
	if a.readerGrant == nil {
		return a.lock.read(ctx)
	}
	// Put the condition on the reader's own "spent" key first. etcd stops at the first false
	// condition, so if this reader was revoked, etcd need not load the "spent" keys of all other
	// readers.
	unrevoked := []*pb.Compare{keyAbsent(a.keys.spent(a.owner)), a.unrevokedSince(a.readerGrant.since)}
	// Don't read the entries that block readers. None of them can get ahead of this reader's entry,
	// which was already granted. And after a Revoke there would be many to read: one barrier entry
	// for each other reader.
	look := a.viewOpsWith(getOp(a.keys.queue()))
	for range maxConflictRounds {
		resp, _, err := a.b.cluster.txn(ctx, &pb.TxnRequest{Compare: unrevoked, Success: look, Failure: look})
		if err != nil {
			return nil, err
		}
		v, err := a.decodeView(resp)
		switch {
		case err != nil:
			return nil, err
		// The entry with which this reader was granted the lock is gone, so fall back to an
		// ordinary read.
		case v.first == nil || v.first.createRevision != a.readerGrant.created:
			return a.lock.read(ctx)
		case resp.Succeeded || v.own == nil:
			return v, nil
		}
		if _, err := a.markReadersRevoked(ctx, queue{v.own}); err != nil {
			return nil, err
		}
	}
	return nil, errEntryKeepsChanging
}

// revokeReadersTxn returns a transaction that revokes each reader whose entry is unchanged. The
// revoked owners can't acquire again until the etcd lease spent expires.
//
// The transaction also adds a barrier entry for each revoked reader, which keeps new readers out
// until the revoked reader's entry expires. Without it, new readers would get the lock, since they
// don't see that other readers were revoked.
func (l lock) revokeReadersTxn(readers queue, spent leaseID) *pb.TxnRequest {
	all := new(pb.TxnRequest)
	for _, e := range readers {
		next := e.revoked()
		barrier := record{Owner: e.Owner, TTL: e.TTL, Term: e.Term, Revoked: true}
		all.Success = append(all.Success, nestedTxn(&pb.TxnRequest{Compare: entryUnchanged(e), Success: ops(
			putOp(e.key, next.encode(), next.lease),
			putOp(l.keys.barrier(e.Owner), barrier.encode(), next.lease),
			putOp(l.keys.spent(e.Owner), nil, spent),
		)}))
	}
	return all
}

// spentKeyMargin is how long, beyond its TTL, an owner that was revoked or has transferred its
// lease is barred from acquiring again. The owner may retry until it learns that it has lost the
// lock, and that request may arrive late.
const spentKeyMargin seconds = 60

// markSpentOp returns the change that keeps e's owner from creating another entry.
func (l lock) markSpentOp(ctx context.Context, e *entry) (*pb.RequestOp, error) {
	id, err := l.b.cluster.grantLease(ctx, e.TTL+spentKeyMargin)
	return putOp(l.keys.spent(e.Owner), nil, id), err
}

// ttlUpperBound turns the rounded-down result of cluster.timeToLive into an upper bound.
func ttlUpperBound(left seconds) time.Duration { return (max(left, 0) + 1).duration() }
