package etcd

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// These functions build the parts of a transaction.

func ops(all ...*pb.RequestOp) []*pb.RequestOp { return all }

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func rangeEnd(prefix string) []byte { return []byte(prefixRange(prefix).to) }

func getOp(key string) *pb.RequestOp { return rangeOp(&pb.RangeRequest{Key: []byte(key)}) }

func getRange(prefix string) *pb.RequestOp {
	return rangeOp(&pb.RangeRequest{Key: []byte(prefix), RangeEnd: rangeEnd(prefix)})
}

// getOldest reads the oldest key of a range, and counts the keys in the range.
func getOldest(keys keyRange) *pb.RequestOp {
	return rangeOp(&pb.RangeRequest{
		Key: []byte(keys.from), RangeEnd: []byte(keys.to), Limit: 1,
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND,
	})
}

// getNewest lists the n newest keys that were created up to a revision. Zero means any revision.
func getNewest(keys keyRange, n, revision int64) *pb.RequestOp {
	return rangeOp(&pb.RangeRequest{
		Key: []byte(keys.from), RangeEnd: []byte(keys.to), Limit: n, MaxCreateRevision: revision, KeysOnly: true,
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND,
	})
}

func putOp(key string, value []byte, lease leaseID) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value, Lease: int64(lease)}}}
}

// putIfLarger writes a value unless the key has a larger one.
func putIfLarger(key string, value []byte) *pb.RequestOp {
	return nestedTxn(&pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte(key), Target: pb.Compare_VALUE, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Value{Value: value}}},
		Failure: ops(putOp(key, value, 0)),
	})
}

func nestedTxn(txn *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

func deleteKey(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key)}}}
}

func deleteRange(prefix string) *pb.RequestOp {
	op := deleteKey(prefix)
	op.GetRequestDeleteRange().RangeEnd = rangeEnd(prefix)
	return op
}

func createdAt(key string, revision int64) *pb.Compare {
	return &pb.Compare{Key: []byte(key), Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: revision}}
}

func keyAbsent(key string) *pb.Compare { return createdAt(key, 0) }

func rangeEmpty(keys keyRange) *pb.Compare {
	c := keyAbsent(keys.from)
	c.RangeEnd = []byte(keys.to)
	return c
}

func entryUnchanged(e *entry) []*pb.Compare {
	return []*pb.Compare{{Key: []byte(e.key), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: e.modRevision}}}
}

// unwrittenSince returns the condition that no existing key of the range was written after the
// revision.
func unwrittenSince(keys keyRange, revision int64) *pb.Compare {
	return &pb.Compare{
		Key: []byte(keys.from), RangeEnd: []byte(keys.to),
		Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision + 1},
	}
}

// firstKV returns the first key that the i-th operation has read, or nil.
func firstKV(resp *pb.TxnResponse, i int) *mvccpb.KeyValue {
	if kvs := resp.Responses[i].GetResponseRange().GetKvs(); len(kvs) > 0 {
		return kvs[0]
	}
	return nil
}
