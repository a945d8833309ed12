package etcd

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/distmutex/distmutex/backend"
)

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}

const term, park, newer leaseID = 1, 2, 3

// bound returns an entry with these leases, which is bound to the first.
func bound(to, term leaseID, ttl seconds, park leaseID) entry {
	return entry{lease: to, record: record{Term: term, TTL: ttl, Park: park}}
}

func TestEntryIsBoundToTheLeaseThatLastsLonger(t *testing.T) {
	plain, onPark, pastPark := bound(term, term, 10, 0), bound(park, term, 10, park), bound(term, term, 10, park)

	equal(t, "a renewal", plain.renewedFor(10, term, 0), plain)
	equal(t, "a shorter renewal that the term covers", plain.renewedFor(5, term, 0), plain)
	equal(t, "a renewal with a new lease", plain.renewedFor(20, newer, 0), bound(newer, newer, 20, 0))
	equal(t, "a renewal within a park", onPark.renewedFor(10, term, 10), onPark)
	equal(t, "the same with a new lease", onPark.renewedFor(20, newer, 20), bound(park, newer, 20, park))
	equal(t, "a renewal that outlasts the park", onPark.renewedFor(10, term, 9), pastPark)
	equal(t, "the same with a new lease", onPark.renewedFor(20, newer, 19), bound(newer, newer, 20, park))
	equal(t, "a renewal when the park is gone", onPark.renewedFor(10, term, -1), pastPark)
	equal(t, "a renewal that is not on its park", pastPark.renewedFor(10, newer, 99), bound(newer, newer, 10, park))

	equal(t, "a park that outlasts the term", plain.parkedFor(10, park, 9), onPark)
	equal(t, "a park within the term", plain.parkedFor(9, park, 9), pastPark)
	equal(t, "a longer park", onPark.parkedFor(60, newer, 59), bound(newer, term, 10, newer))

	want := plain
	want.Revoked, onPark.Holder = true, &backend.Holder{}
	equal(t, "a revoked park", onPark.revoked(), want)
}

func TestTermIsCoveredByItsLease(t *testing.T) {
	e := bound(term, term, 10, 0)
	equal(t, "a new lease", e.termAt(0, 10*time.Second), 10*time.Second)
	equal(t, "an older one", e.termAt(1500*time.Microsecond, 10*time.Second), 9998*time.Millisecond)
	equal(t, "a term that was rounded up", e.termAt(100*time.Millisecond, 9500*time.Millisecond), 9500*time.Millisecond)
}

func TestTokens(t *testing.T) {
	e, raised := &entry{created: 7, record: record{Offset: 100}}, &entry{created: 7, record: record{Offset: 100, Token: 500}}
	equal(t, "with the stored offset", (&view{first: e, offset: 100}).nextToken(), 107)
	equal(t, "after the offset rose", (&view{first: e, offset: 200}).nextToken(), 207)
	equal(t, "of a raised entry", (&view{first: raised, offset: 200}).nextToken(), 500)

	equal(t, "told: never granted", e.isTold(0), false)
	equal(t, "told: an earlier entry was granted", e.isTold(6), false)
	equal(t, "told: granted", e.isTold(7), true)
	equal(t, "told: raised", raised.isTold(0), true)

	equal(t, "First of a new grant", firstToken(e, false, 207), 207)
	equal(t, "First of a repeated one", firstToken(e, true, 107), 107)
	equal(t, "First of a raise", firstToken(e, true, 207), 108)

	v := &view{first: e, offset: 100}
	equal(t, "a transfer", v.transferToken(backend.Lease{Token: 107}, backend.Lease{}), 108)
	equal(t, "a transfer without a token", v.transferToken(backend.Lease{}, backend.Lease{}), 108)
	equal(t, "a transfer from a larger token", v.transferToken(backend.Lease{Token: 300}, backend.Lease{}), 301)
	equal(t, "a transfer with a floor", v.transferToken(backend.Lease{Token: 107}, backend.Lease{Token: 400}), 400)

	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	equal(t, "the clock", clockToken(now), 1893456000_000000)
	equal(t, "a clock before 1970", clockToken(now.AddDate(-61, 0, 0)), 0)
	equal(t, "a clock that would use up the tokens", clockToken(now.AddDate(200, 0, 0)), 0)
}

func TestStoreRaisesTheOffsetWithTheToken(t *testing.T) {
	l := (&Backend{layout: "p/"}).lock("key", "owner")
	for _, c := range []struct {
		token      backend.Token
		key, value string
	}{
		{106, "", ""},
		{107, "", ""},
		{108, "p/offset", "1:0000000000000101"},
		{maxSharedOffset + 7, "p/offset", "1:6755399441055744"},
		{maxSharedOffset + 8, "p/locks/key/offset", "1:6755399441055745"},
	} {
		var key, value string
		if changes := l.store(&entry{created: 7, record: record{Token: c.token}}, &view{offset: 100}); len(changes) > 1 {
			raise := changes[1].GetRequestTxn().Failure[0].GetRequestPut()
			key, value = string(raise.Key), string(raise.Value)
		}
		if key != c.key || value != c.value {
			t.Errorf("token %d: got %q = %q, want %q = %q", c.token, key, value, c.key, c.value)
		}
	}
}

func TestLeftovers(t *testing.T) {
	owner := func(mustRevoke ...leaseID) *attempt {
		return &attempt{lock: lock{keys: "k/", slot: "s"}, lease: lease{id: term}, mustRevoke: mustRevoke}
	}
	other, revoked := &entry{key: "k/queue/x", lease: 9}, &entry{key: "k/queue/s", lease: term}
	equal(t, "a free lock", owner().leftovers(nil), leftovers{nil, true, true})
	equal(t, "another holder", owner().leftovers(other), leftovers{nil, true, true})
	equal(t, "a request in flight", owner(term).leftovers(other), leftovers{[]leaseID{term}, false, true})
	equal(t, "one with an earlier lease", owner(newer).leftovers(nil), leftovers{[]leaseID{newer}, true, true})
	equal(t, "revoked", owner().leftovers(revoked), leftovers{nil, false, false})
	equal(t, "revoked, with requests in flight", owner(term, newer).leftovers(revoked), leftovers{[]leaseID{newer}, false, false})
	equal(t, "transferred", owner().leftovers(&entry{key: "k/queue/s", lease: 9}), leftovers{nil, true, false})
	equal(t, "nothing", new(attempt).leftovers(nil), leftovers{})
}

func TestWaiterFollowsEvents(t *testing.T) {
	deleted := func(key string, at, created int64, token backend.Token) *mvccpb.Event {
		return &mvccpb.Event{
			Kv:     &mvccpb.KeyValue{Key: []byte(key), ModRevision: at},
			PrevKv: &mvccpb.KeyValue{CreateRevision: created, Value: record{Offset: 100, Token: token}.encode()},
		}
	}
	two, events := []string{"b", "a"}, func(all ...*mvccpb.Event) []*mvccpb.Event { return all }
	behind := func(n int) []string { return append(slices.Repeat([]string{"x"}, n-1), "a") }
	for name, c := range map[string]struct {
		ahead  []string
		events []*mvccpb.Event
		left   int // the number of entries ahead, or -1 if the queue has to be read again
	}{
		"one leaves":                  {two, events(deleted("a", 21, 1, 0)), 1},
		"both leave":                  {two, events(deleted("a", 21, 1, 0), deleted("b", 22, 2, 102)), 0},
		"the nearest leaves":          {two, events(deleted("b", 21, 2, 0)), 1},
		"an earlier use of the slot":  {two, events(deleted("a", 20, 1, 0)), 2},
		"a later use of the slot":     {two, events(deleted("a", 21, 11, 0)), -1},
		"one behind leaves":           {two, events(deleted("z", 21, 11, 0)), 2},
		"its own entry ends":          {two, events(deleted("own", 21, 10, 0)), -1},
		"the offset was raised":       {two, events(deleted("a", 21, 1, 102)), -1},
		"it was raised far ahead":     {behind(3), events(deleted("a", 21, 1, 102)), 2},
		"it was raised, and all left": {two, events(deleted("a", 21, 1, 102), deleted("b", 22, 2, 0)), -1},
		"the value was compacted":     {two, events(&mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("a"), ModRevision: 21}}), -1},
		"the last place of the front": {behind(front), events(deleted("a", 21, 1, 0)), front - 1},
		"behind the front":            {behind(front + 1), events(deleted("a", 21, 1, 0)), -1},
	} {
		p := queueView{view: &view{revision: 20, offset: 100, own: &entry{key: "own", created: 10}}, ahead: slices.Clone(c.ahead)}
		left := -1
		if p.apply(c.events) {
			left = len(p.ahead)
		}
		if left != c.left || p.holds() != (c.left == 0) {
			t.Errorf("%s: got %d ahead and holds = %t, want %d", name, left, p.holds(), c.left)
		}
	}
}

func TestWaiterReachesTheFrontBeforeItsTurn(t *testing.T) {
	w := waiter{at: queueView{view: &view{own: &entry{key: "own"}}}}
	for i := range front + 1 {
		w.at.ahead = append(w.at.ahead, string(rune('a'+i)))
	}
	watched, _ := w.target()
	w.at.ahead = w.at.ahead[:slices.Index(w.at.ahead, watched)] // it was released, as were all before it

	// It needs three round trips to watch the queue, and each turn takes at least one.
	if !w.at.atFront() || len(w.at.ahead) < 3 {
		t.Errorf("the waiter is woken with %d entries ahead, want 3 to %d", len(w.at.ahead), front)
	}
}

func TestEntryIsWrittenWhileARequestMayArriveLate(t *testing.T) {
	e := entry{created: 7, record: record{Offset: 100}}
	a, v := new(attempt), &view{own: &e, offset: 100}
	equal(t, "nothing has changed", a.needsWrite(v, new(e)), false)
	equal(t, "a new lease", a.needsWrite(v, new(e.renewedFor(20, newer, 0))), true)
	equal(t, "the offset is below the token", a.needsWrite(&view{own: &e, offset: 99}, new(e)), true)
	for _, step := range []struct {
		what           string
		err            error
		inFlight, want bool
	}{
		{"a refusal", rpctypes.ErrNoSpace, false, false},
		{"no answer", errUnsettled, true, true},
		{"a refusal after that", rpctypes.ErrNoSpace, false, true},
		{"an answer to the second copy", nil, true, false},
	} {
		a.noteWrite(step.err, step.inFlight)
		equal(t, step.what, a.needsWrite(v, new(e)), step.want)
	}
}

func TestRequestWithoutAnAnswerMayStillArrive(t *testing.T) {
	for err, want := range map[error]bool{nil: false, rpctypes.ErrLeaseNotFound: false, rpctypes.ErrNoSpace: false, rpctypes.ErrTimeout: true, errUnsettled: true} {
		if mayStillArrive(err) != want {
			t.Errorf("%v: want %t", err, want)
		}
	}
}

func TestAttemptIsRememberedWhileItHasSomethingToUndo(t *testing.T) {
	l := backend.Lease{Key: "key", Owner: "owner", TTL: time.Second}
	for what, change := range map[string]func(*attempt){
		"nothing":             func(*attempt) {},
		"a lease":             func(a *attempt) { a.lease.id = term },
		"an entry":            func(a *attempt) { a.entry = new(entry) },
		"a request in flight": func(a *attempt) { a.mustRevoke = []leaseID{term} },
	} {
		b := new(Backend)
		a := b.begin(l)
		change(a)
		a.end(l)
		equal(t, what, b.begin(l) == a, what != "nothing")
	}
}

func TestOtherFormatsAreRefused(t *testing.T) {
	for _, value := range []string{`{"v":2}`, `{}`, `{"v":1,"ttl":"x"}`, `text`} {
		_, err := decodeEntry(&mvccpb.KeyValue{Value: []byte(value)})
		equal(t, "the entry "+value, errors.Is(err, ErrFormat), true)
	}
	for _, value := range []string{"2:0000000000000007", "1:7", "1:000000000000000x"} {
		_, err := decodeOffset(&mvccpb.KeyValue{Value: []byte(value)})
		equal(t, "the offset "+value, errors.Is(err, ErrFormat), true)
	}
	offset, err := decodeOffset(&mvccpb.KeyValue{Value: encodeOffset(7)})
	equal(t, "an offset", offset == 7 && err == nil, true)
}

func TestSpareLeaseHasTheTermAndIsGivenOutOnce(t *testing.T) {
	var s spareLeases
	s.add(lease{term, 60, time.Now()})
	s.add(lease{park, 30, time.Now()})
	s.add(lease{newer, 60, time.Now().Add(-time.Minute)})
	equal(t, "the leases", []leaseID{s.take(60).id, s.take(60).id}, []leaseID{term, 0})
}
