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
		wantEqual(t, key+" stops a reader", within(reader.rivalRange(), key), !isReader)
		wantEqual(t, key+" stops a writer", within(writer.rivalRange(), key), true)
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
		{false, false, "queue/first", []string{whole, unspent}},
		{false, true, "queue/s", []string{"queue/s", unspent}},
		{true, false, "queue/~read1/s", []string{writers, "queue/~read1/s", unspent}},
		{true, true, "queue/~read1/s", []string{"queue/~read1/s", unspent}},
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
		"free":                          {false, nil, nil, 0, 0},
		"the holder":                    {false, kv(firstSlot, 5, mine), nil, 5, 5},
		"a revoked holder":              {false, kv(firstSlot, 5, revoked), nil, 5, 0},
		"a waiter":                      {false, kv(firstSlot, 4, other), kv("s", 5, mine), 4, 5},
		"a waiter that reads no holder": {false, nil, kv("s", 5, mine), 0, 5},
		"a writer behind a reader":      {false, kv(reading, 4, other), kv("s", 5, mine), 4, 5},
		"a slot that another has":       {false, kv("s", 5, other), kv("s", 5, other), 5, 0},
		"a reader without writers":      {true, nil, kv(reading, 5, mine), 5, 5},
		"a reader before a writer":      {true, kv("x", 6, other), kv(reading, 5, mine), 5, 5},
		"a reader behind a writer":      {true, kv("x", 4, other), kv(reading, 5, mine), 4, 5},
		"a reader that has left":        {true, kv("x", 6, other), nil, 6, 0},
		"a revoked reader":              {true, kv("revoked-me", 6, revoked), kv(reading, 5, revoked), 5, 0},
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

// A reader's watch does not report the end of its own entry, so an event alone must not let it in.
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
		{"rrwr", 1, false, 2},
		{"rrwr", 2, false, 2},
		{"rrwr", 3, false, 0}, // the token of a waiter
		{"rrwr", 4, false, 0},
		{"wr", 1, false, 0},
		{"xrb", 1, false, 2}, // an interrupted call is repeated
		{"xrb", 9, false, 0},
		{"xrb", 9, true, 2},
		{"rr", 9, true, 0}, // readers of a later hold
		{"", 1, true, 0},
	} {
		if got := len(queueOf(c.letters).readersToRevoke(c.token, c.begun)); got != c.want {
			t.Errorf("%+v: got %d readers", c, got)
		}
	}
}
