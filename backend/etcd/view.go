package etcd

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// lock reads and writes the etcd keys of one lock, usually on behalf of one owner.
//
// A token is the revision at which the holder's entry was created, plus an offset. A write that
// gives an entry a larger token raises the offset in the same step. Later entries have larger
// revisions and read the offset before their grant, so their tokens are larger. All locks of a
// prefix share the offset, so that a free lock needs no key.
//
// When a reader reads the queue, it skips the entries of other readers. So one rule serves readers
// and writers: an owner holds the lock if its entry is the oldest that it sees.
type lock struct {
	b     *Backend
	keys  lockKeys
	owner ownerDigest // empty for Inspect and Revoke

	// slot is where the owner's entry goes if it is a waiter or a reader. It is empty until the
	// owner needs one.
	slot slot

	reader bool
}

func (b *Backend) lock(key string, owner ownerDigest) lock {
	return lock{b: b, keys: b.layout.lock(key), owner: owner}
}

// blockingRange returns the part of the queue whose entries the owner has to wait for.
func (l lock) blockingRange() keyRange {
	if l.reader {
		return l.keys.exclusive()
	}
	return prefixRange(l.keys.queue())
}

// slotKey returns the key of the entry in the owner's slot.
func (l lock) slotKey() string {
	if l.reader {
		return l.keys.entry(readerSlotPrefix + l.slot)
	}
	return l.keys.entry(l.slot)
}

// view is the state of a lock at one revision.
type view struct {
	revision   int64
	raftTerm   uint64
	offset     int64
	first      *entry // the oldest entry that the owner sees; nil if there is none
	own        *entry // the owner's entry, as holder or waiter; nil if it has none
	entryCount int
}

// holds reports whether the owner is the holder.
func (v *view) holds() bool { return v.own != nil && v.own == v.first }

// viewOps returns the operations whose answers make a view.
func (l lock) viewOps() []*pb.RequestOp { return l.viewOpsWith(getOldest(l.blockingRange())) }

// viewOpsWith is like viewOps, but reads the holder's entry with the given operation.
func (l lock) viewOpsWith(holder *pb.RequestOp) []*pb.RequestOp {
	return ops(getOp(l.b.layout.offset()), getOp(l.keys.offset()), holder, getOp(l.slotKey()))
}

const viewOpCount = 4

// decodeView decodes a response that ends with the answers to viewOps.
func (l lock) decodeView(resp *pb.TxnResponse) (*view, error) {
	at := len(resp.Responses) - viewOpCount
	shared, err1 := decodeOffset(firstKV(resp, at))
	own, err2 := decodeOffset(firstKV(resp, at+1))
	first, err3 := decodeEntry(firstKV(resp, at+2))
	if err := cmp.Or(err1, err2, err3); err != nil {
		return nil, err
	}
	l.b.offset.Store(shared)
	v := &view{
		revision: resp.Header.Revision, raftTerm: resp.Header.RaftTerm, offset: max(shared, own),
		first: first, entryCount: int(resp.Responses[at+2].GetResponseRange().GetCount()),
	}
	if !l.reader && first.belongsTo(l.owner) { // a holder's entry may be in any slot
		v.own = first
		return v, nil
	}
	inSlot, err := decodeEntry(firstKV(resp, at+3))
	if inSlot.belongsTo(l.owner) {
		v.own = inSlot
	}
	if inSlot.isReader() && (first == nil || inSlot.createRevision < first.createRevision) {
		v.first = inSlot
	}
	return v, err
}

// read returns a view of the lock. The read is linearizable.
func (l lock) read(ctx context.Context) (*view, error) {
	resp, _, err := l.b.cluster.txn(ctx, &pb.TxnRequest{Success: l.viewOps()})
	if err != nil {
		return nil, err
	}
	return l.decodeView(resp)
}

// writeResult is the result of a conditional write.
type writeResult struct {
	*view         // the state afterwards
	done     bool // etcd has confirmed the change
	inFlight bool // see cluster.txn; set even after an error
}

// write runs the operations in changes, provided that the entry e has not been modified since it
// was read.
func (l lock) write(ctx context.Context, e *entry, changes ...*pb.RequestOp) (writeResult, error) {
	resp, inFlight, err := l.b.cluster.txn(ctx, &pb.TxnRequest{
		Compare: entryUnchanged(e), Success: append(changes, l.viewOps()...), Failure: l.viewOps(),
	})
	if err != nil {
		return writeResult{inFlight: inFlight}, err
	}
	v, err := l.decodeView(resp)
	return writeResult{v, resp.Succeeded, inFlight}, err
}

// storeOps returns the operations that write e, and that keep later tokens above e's token.
func (l lock) storeOps(e *entry, v *view) []*pb.RequestOp {
	changes := ops(putOp(e.key, e.encode(), e.lease))
	switch offset := v.offsetFor(e); {
	case offset == 0:
		return changes
	case offset > maxSharedOffset:
		return append(changes, putIfLarger(l.keys.offset(), encodeOffset(offset)))
	default:
		return append(changes, putIfLarger(l.b.layout.offset(), encodeOffset(offset)))
	}
}

// maxConflictRounds limits how often a write is tried if it keeps conflicting. Conflicts are rare,
// since the only other writers of an entry are the owner's own Describe and an operator.
const maxConflictRounds = 8
