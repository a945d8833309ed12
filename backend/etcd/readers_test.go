package etcd

import (
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/distmutex/distmutex/backend"
)

const testLockKeys lockKeys = "p/locks/k/"

// queueOf makes entries from letters: w is a writer, r a reader, x a revoked reader and b a
// barrier. Their tokens count from 1.
func queueOf(letters string) (q queue) {
	for i, letter := range letters {
		e := &entry{key: testLockKeys.entry("s"), createRevision: int64(i + 1), record: record{Revoked: letter == 'x' || letter == 'b'}}
		if letter == 'r' || letter == 'x' {
			e.key = testLockKeys.entry(readerSlotPrefix + "s")
		}
		q = append(q, e)
	}
	return q
}

func TestOnlyReadersAreOutsideTheExclusiveRange(t *testing.T) {
	within := func(s keyRange, key string) bool { return s.from <= key && key < s.to }
	reader, writer := lock{keys: testLockKeys, slot: new(slotPool).take(), reader: true}, lock{keys: testLockKeys, slot: new(slotPool).take()}
	olderRelease := testLockKeys.entry(slot(strings.Repeat("f", 32)))
	for _, key := range []string{testLockKeys.entry(firstSlot), writer.slotKey(), olderRelease, testLockKeys.barrier("f"), reader.slotKey()} {
		isReader := key == reader.slotKey()
		wantEqual(t, key+" is a reader's", (&entry{key: key}).isReader(), isReader)
		wantEqual(t, key+" stops a reader", within(reader.blockingRange(), key), !isReader)
		wantEqual(t, key+" stops a writer", within(writer.blockingRange(), key), true)
	}
	wantEqual(t, "a prefix that looks like a reader's slot", (&entry{key: keyLayout("queue/" + readerSlotPrefix).lock("k").entry(firstSlot)}).isReader(), false)
}

func TestNewEntryGetsTheKeyAndConditionsOfItsKind(t *testing.T) {
	const whole, writers, unspent = "queue/ to queue0", "queue/ to queue/~read1/", "spent/me"
	for _, c := range []struct {
		reader, join bool
		key          string
		absent       []string
	}{
		{reader: false, join: false, key: "queue/first", absent: []string{whole, unspent}},
		{reader: false, join: true, key: "queue/s", absent: []string{"queue/s", unspent}},
		{reader: true, join: false, key: "queue/~read1/s", absent: []string{writers, "queue/~read1/s", unspent}},
		{reader: true, join: true, key: "queue/~read1/s", absent: []string{"queue/~read1/s", unspent}},
	} {
		key, conditions := lock{owner: "me", slot: "s", reader: c.reader}.entryKeyAndConditions(c.join)
		var absent []string
		for _, cond := range conditions {
			if cond.Target == pb.Compare_CREATE && cond.Result == pb.Compare_EQUAL && cond.GetCreateRevision() == 0 {
				absent = append(absent, strings.TrimSuffix(string(cond.Key)+" to "+string(cond.RangeEnd), " to "))
			}
		}
		if key != c.key || !slices.Equal(absent, c.absent) {
			t.Errorf("%+v: got %q if %q are absent", c, key, absent)
		}
	}
}

// txnResponseOf returns a response in which each operation has read one key, or none.
func txnResponseOf(kvs ...*mvccpb.KeyValue) *pb.TxnResponse {
	resp := &pb.TxnResponse{Header: &pb.ResponseHeader{}}
	for _, kv := range kvs {
		read := new(pb.RangeResponse)
		if kv != nil {
			read.Kvs = []*mvccpb.KeyValue{kv}
		}
		resp.Responses = append(resp.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: read}})
	}
	return resp
}

func TestOwnerHoldsIfItsEntryIsTheOldestThatItSees(t *testing.T) {
	kv := func(s slot, created int64, r record) *mvccpb.KeyValue {
		return &mvccpb.KeyValue{Key: []byte(testLockKeys.entry(s)), CreateRevision: created, Value: r.encode()}
	}
	mine, revoked, other := record{Owner: "me"}, record{Owner: "me", Revoked: true}, record{Owner: "other"}
	const reading = readerSlotPrefix + "s"
	for name, c := range map[string]struct {
		reader         bool
		oldest, inSlot *mvccpb.KeyValue
		first, own     int64 // create revisions, or zero for no entry
	}{
		"free":                          {reader: false, oldest: nil, inSlot: nil, first: 0, own: 0},
		"the holder":                    {reader: false, oldest: kv(firstSlot, 5, mine), inSlot: nil, first: 5, own: 5},
		"a revoked holder":              {reader: false, oldest: kv(firstSlot, 5, revoked), inSlot: nil, first: 5, own: 0},
		"a waiter":                      {reader: false, oldest: kv(firstSlot, 4, other), inSlot: kv("s", 5, mine), first: 4, own: 5},
		"a waiter that reads no holder": {reader: false, oldest: nil, inSlot: kv("s", 5, mine), first: 0, own: 5},
		"a writer behind a reader":      {reader: false, oldest: kv(reading, 4, other), inSlot: kv("s", 5, mine), first: 4, own: 5},
		"a slot that another has":       {reader: false, oldest: kv("s", 5, other), inSlot: kv("s", 5, other), first: 5, own: 0},
		"a reader without writers":      {reader: true, oldest: nil, inSlot: kv(reading, 5, mine), first: 5, own: 5},
		"a reader before a writer":      {reader: true, oldest: kv("x", 6, other), inSlot: kv(reading, 5, mine), first: 5, own: 5},
		"a reader behind a writer":      {reader: true, oldest: kv("x", 4, other), inSlot: kv(reading, 5, mine), first: 4, own: 5},
		"a reader that has left":        {reader: true, oldest: kv("x", 6, other), inSlot: nil, first: 6, own: 0},
		"a revoked reader":              {reader: true, oldest: kv("revoked-me", 6, revoked), inSlot: kv(reading, 5, revoked), first: 5, own: 0},
	} {
		v, err := lock{b: new(Backend), keys: testLockKeys, owner: "me", slot: "s", reader: c.reader}.decodeView(txnResponseOf(nil, nil, c.oldest, c.inSlot))
		if err != nil {
			t.Fatal(err)
		}
		created := func(e *entry) int64 {
			if e == nil {
				return 0
			}
			return e.createRevision
		}
		wantEqual(t, name, []int64{created(v.first), created(v.own)}, []int64{c.first, c.own})
		wantEqual(t, name+" holds", v.holds(), c.own != 0 && c.own == c.first)
	}
}

func TestKeysAheadIsNilIfTheListMayBeIncomplete(t *testing.T) {
	listed := func(created ...int64) (kvs []*mvccpb.KeyValue) {
		for _, c := range created {
			kvs = append(kvs, &mvccpb.KeyValue{Key: []byte{'0' + byte(c)}, CreateRevision: c})
		}
		return kvs
	}
	writer, reader := queueOf("wwww")[3], queueOf("wwwr")[3]
	wantEqual(t, "a waiter", writer.keysAhead(listed(4, 3, 1)), []string{"3", "1"})
	wantEqual(t, "the holder", writer.keysAhead(listed(4)), []string{})
	wantEqual(t, "a list from a later entry", writer.keysAhead(listed(5, 4)), nil)
	wantEqual(t, "a list without the writer", writer.keysAhead(listed(3)), nil)
	wantEqual(t, "an empty list", writer.keysAhead(nil), nil)
	wantEqual(t, "a reader that waits", reader.keysAhead(listed(3, 1)), []string{"3", "1"})
	wantEqual(t, "one that holds", reader.keysAhead(nil), []string{})
	wantEqual(t, "a reader's list from a later entry", reader.keysAhead(listed(5, 3)), nil)
}

// A reader's watch does not report that its own entry has expired. So after an event, the reader
// must read the queue before it counts as a holder.
func TestReaderReadsTheQueueAfterEachEvent(t *testing.T) {
	p := queueView{view: &view{revision: 2, own: queueOf("wr")[1]}, ahead: []string{"w"}}
	gone := &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("w"), ModRevision: 3}, PrevKv: &mvccpb.KeyValue{CreateRevision: 1, Value: record{}.encode()}}
	if p.apply([]*mvccpb.Event{gone}) || p.holds() {
		t.Error("the reader has followed the event")
	}
}

func TestHoldersAreTheFirstWriterOrTheLeadingReaders(t *testing.T) {
	for letters, want := range map[string]int{"": 0, "w": 1, "wr": 1, "ww": 1, "r": 1, "rrr": 3, "rrwr": 2, "xrbr": 2} {
		wantEqual(t, letters, len(queueOf(letters).holders()), want)
	}
}

func TestRevokeEndsOnlyTheReadersThatItIsMeantFor(t *testing.T) {
	for _, c := range []struct {
		letters string
		token   backend.Token
		begun   bool
		want    int
	}{
		{letters: "rrwr", token: 1, begun: false, want: 2},
		{letters: "rrwr", token: 2, begun: false, want: 2},
		{letters: "rrwr", token: 3, begun: false, want: 0}, // the token of a waiter
		{letters: "rrwr", token: 4, begun: false, want: 0},
		{letters: "wr", token: 1, begun: false, want: 0},
		{letters: "xrb", token: 1, begun: false, want: 2}, // a retry of an interrupted Revoke
		{letters: "xrb", token: 9, begun: false, want: 0},
		{letters: "xrb", token: 9, begun: true, want: 2},
		{letters: "rr", token: 9, begun: true, want: 0}, // readers of a later hold
		{letters: "", token: 1, begun: true, want: 0},
	} {
		if got := len(queueOf(c.letters).readersToRevoke(c.token, c.begun)); got != c.want {
			t.Errorf("%+v: got %d readers", c, got)
		}
	}
}
