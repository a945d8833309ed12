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

func wantEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}

const termLease, parkLease, newerLease leaseID = 1, 2, 3

// entryBoundTo returns an entry with the given term and park. Its first argument is the lease that
// the entry is bound to.
func entryBoundTo(to, term leaseID, ttl seconds, park leaseID) entry {
	return entry{lease: to, record: record{Term: term, TTL: ttl, Park: park}}
}

func TestEntryIsBoundToTheLeaseThatLastsLonger(t *testing.T) {
	plain, onPark, pastPark := entryBoundTo(termLease, termLease, 10, 0), entryBoundTo(parkLease, termLease, 10, parkLease), entryBoundTo(termLease, termLease, 10, parkLease)

	wantEqual(t, "a renewal", plain.renewedFor(10, termLease, 0), plain)
	wantEqual(t, "a shorter renewal that the term covers", plain.renewedFor(5, termLease, 0), plain)
	wantEqual(t, "a renewal with a new lease", plain.renewedFor(20, newerLease, 0), entryBoundTo(newerLease, newerLease, 20, 0))
	wantEqual(t, "a renewal within a park", onPark.renewedFor(10, termLease, 10), onPark)
	wantEqual(t, "the same with a new lease", onPark.renewedFor(20, newerLease, 20), entryBoundTo(parkLease, newerLease, 20, parkLease))
	wantEqual(t, "a renewal that outlasts the park", onPark.renewedFor(10, termLease, 9), pastPark)
	wantEqual(t, "the same with a new lease", onPark.renewedFor(20, newerLease, 19), entryBoundTo(newerLease, newerLease, 20, parkLease))
	wantEqual(t, "a renewal when the park is gone", onPark.renewedFor(10, termLease, -1), pastPark)
	wantEqual(t, "a renewal that is not on its park", pastPark.renewedFor(10, newerLease, 99), entryBoundTo(newerLease, newerLease, 10, parkLease))

	wantEqual(t, "a park that outlasts the term", plain.parkedFor(10, parkLease, 9), onPark)
	wantEqual(t, "a park within the term", plain.parkedFor(9, parkLease, 9), pastPark)
	wantEqual(t, "a longer park", onPark.parkedFor(60, newerLease, 59), entryBoundTo(newerLease, termLease, 10, newerLease))

	want := plain
	want.Revoked, onPark.Holder = true, &backend.Holder{}
	wantEqual(t, "a revoked park", onPark.revoked(), want)
}

func TestGrantedTermNeverOutlastsTheEtcdLease(t *testing.T) {
	e := entryBoundTo(termLease, termLease, 10, 0)
	wantEqual(t, "a new lease", e.remainingTerm(0, 10*time.Second), 10*time.Second)
	wantEqual(t, "an older one", e.remainingTerm(1500*time.Microsecond, 10*time.Second), 9998*time.Millisecond)
	wantEqual(t, "a term that was rounded up", e.remainingTerm(100*time.Millisecond, 9500*time.Millisecond), 9500*time.Millisecond)
}

func TestTokensFollowRevisionsOffsetsAndFloors(t *testing.T) {
	e, raised := &entry{createRevision: 7, record: record{Offset: 100}}, &entry{createRevision: 7, record: record{Offset: 100, Token: 500}}
	wantEqual(t, "with the stored offset", (&view{first: e, offset: 100}).nextToken(), 107)
	wantEqual(t, "after the offset rose", (&view{first: e, offset: 200}).nextToken(), 207)
	wantEqual(t, "of a raised entry", (&view{first: raised, offset: 200}).nextToken(), 500)

	wantEqual(t, "told: never granted", e.ownerMayKnowToken(0), false)
	wantEqual(t, "told: an earlier entry was granted", e.ownerMayKnowToken(6), false)
	wantEqual(t, "told: granted", e.ownerMayKnowToken(7), true)
	wantEqual(t, "told: raised", raised.ownerMayKnowToken(0), true)

	wantEqual(t, "First of a new grant", firstToken(e, false, 207), 207)
	wantEqual(t, "First of a repeated one", firstToken(e, true, 107), 107)
	wantEqual(t, "First of a raise", firstToken(e, true, 207), 108)

	v := &view{first: e, offset: 100}
	wantEqual(t, "a transfer", v.transferToken(backend.Lease{Token: 107}, backend.Lease{}), 108)
	wantEqual(t, "a transfer without a token", v.transferToken(backend.Lease{}, backend.Lease{}), 108)
	wantEqual(t, "a transfer from a larger token", v.transferToken(backend.Lease{Token: 300}, backend.Lease{}), 301)
	wantEqual(t, "a transfer with a floor", v.transferToken(backend.Lease{Token: 107}, backend.Lease{Token: 400}), 400)

	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	wantEqual(t, "the clock", clockToken(now), 1893456000_000000)
	wantEqual(t, "a clock before 1970", clockToken(now.AddDate(-61, 0, 0)), 0)
	wantEqual(t, "a clock that would use up the tokens", clockToken(now.AddDate(200, 0, 0)), 0)
}

func TestTokensAreRaisedToTheClockOnlyWhenNeeded(t *testing.T) {
	const offset = 1 << 50
	const token = offset + 7
	v := &view{first: &entry{createRevision: 7}, revision: 9, offset: offset}
	const late = offset + 9 + maxTokenLag
	wantEqual(t, "the first grant", v.clockFloor(moment{clock: token + 1}, late), token+1)
	wantEqual(t, "a small lag", v.clockFloor(moment{clock: token + 1, lastGranted: 6}, late), 0)
	wantEqual(t, "a lag that has grown during a wait", v.clockFloor(moment{clock: token + 1, lastGranted: 6}, late+1), late+1-2)
	wantEqual(t, "a revision that has come twice", v.clockFloor(moment{clock: token + 1, lastGranted: 7}, late), token+1)
	wantEqual(t, "NoClockTokens", v.clockFloor(moment{}, late+1), 0)
}

func TestStoringALargerTokenRaisesTheOffset(t *testing.T) {
	l := (&Backend{layout: "p/"}).lock("key", "owner")
	for _, c := range []struct {
		token      backend.Token
		key, value string
	}{
		{token: 106, key: "", value: ""},
		{token: 107, key: "", value: ""},
		{token: 108, key: "p/offset", value: "1:0000000000000101"},
		{token: maxSharedOffset + 7, key: "p/offset", value: "1:6755399441055744"},
		{token: maxSharedOffset + 8, key: "p/locks/key/offset", value: "1:6755399441055745"},
	} {
		var key, value string
		if changes := l.storeOps(&entry{createRevision: 7, record: record{Token: c.token}}, &view{offset: 100}); len(changes) > 1 {
			raise := changes[1].GetRequestTxn().Failure[0].GetRequestPut()
			key, value = string(raise.Key), string(raise.Value)
		}
		if key != c.key || value != c.value {
			t.Errorf("token %d: got %q = %q, want %q = %q", c.token, key, value, c.key, c.value)
		}
	}
}

func TestCleanupReusesOnlyWhatIsNoLongerInUse(t *testing.T) {
	owner := func(mustRevoke ...leaseID) *attempt {
		return &attempt{lock: lock{keys: "k/", slot: "s"}, lease: lease{id: termLease}, leasesToRevoke: mustRevoke}
	}
	other, revoked := &entry{key: "k/queue/x", lease: 9}, &entry{key: "k/queue/s", lease: termLease}
	wantEqual(t, "a free lock", owner().planCleanup(nil), cleanupPlan{nil, true, true})
	wantEqual(t, "another holder", owner().planCleanup(other), cleanupPlan{nil, true, true})
	wantEqual(t, "a request in flight", owner(termLease).planCleanup(other), cleanupPlan{[]leaseID{termLease}, false, true})
	wantEqual(t, "one with an earlier lease", owner(newerLease).planCleanup(nil), cleanupPlan{[]leaseID{newerLease}, true, true})
	wantEqual(t, "revoked", owner().planCleanup(revoked), cleanupPlan{nil, false, false})
	wantEqual(t, "revoked, with requests in flight", owner(termLease, newerLease).planCleanup(revoked), cleanupPlan{[]leaseID{newerLease}, false, false})
	wantEqual(t, "transferred", owner().planCleanup(&entry{key: "k/queue/s", lease: 9}), cleanupPlan{nil, true, false})
	wantEqual(t, "nothing", new(attempt).planCleanup(nil), cleanupPlan{})
}

func TestWaiterUpdatesItsPositionFromWatchEvents(t *testing.T) {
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
		"one leaves":                  {ahead: two, events: events(deleted("a", 21, 1, 0)), left: 1},
		"both leave":                  {ahead: two, events: events(deleted("a", 21, 1, 0), deleted("b", 22, 2, 102)), left: 0},
		"the nearest leaves":          {ahead: two, events: events(deleted("b", 21, 2, 0)), left: 1},
		"an earlier use of the slot":  {ahead: two, events: events(deleted("a", 20, 1, 0)), left: 2},
		"a later use of the slot":     {ahead: two, events: events(deleted("a", 21, 11, 0)), left: -1},
		"one behind leaves":           {ahead: two, events: events(deleted("z", 21, 11, 0)), left: 2},
		"its own entry ends":          {ahead: two, events: events(deleted("own", 21, 10, 0)), left: -1},
		"the offset was raised":       {ahead: two, events: events(deleted("a", 21, 1, 102)), left: -1},
		"it was raised far ahead":     {ahead: behind(3), events: events(deleted("a", 21, 1, 102)), left: 2},
		"it was raised, and all left": {ahead: two, events: events(deleted("a", 21, 1, 102), deleted("b", 22, 2, 0)), left: -1},
		"the value was compacted":     {ahead: two, events: events(&mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("a"), ModRevision: 21}}), left: -1},
		"the last place of the front": {ahead: behind(queueFrontSize), events: events(deleted("a", 21, 1, 0)), left: queueFrontSize - 1},
		"behind the front":            {ahead: behind(queueFrontSize + 1), events: events(deleted("a", 21, 1, 0)), left: -1},
	} {
		p := queueView{view: &view{revision: 20, offset: 100, own: &entry{key: "own", createRevision: 10}}, ahead: slices.Clone(c.ahead)}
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
	w := waiter{position: queueView{view: &view{own: &entry{key: "own"}}}}
	for i := range queueFrontSize + 1 {
		w.position.ahead = append(w.position.ahead, string(rune('a'+i)))
	}
	watched, _ := w.watchTarget()
	// Simulate the release of the watched entry, and of all entries ahead of it in the queue.
	w.position.ahead = w.position.ahead[:slices.Index(w.position.ahead, watched)]

	// The waiter needs three round trips to start watching the queue, and each hand-over takes at
	// least one. So at least three entries must still be ahead.
	if !w.position.atFront() || len(w.position.ahead) < 3 {
		t.Errorf("the waiter is woken with %d entries ahead, want 3 to %d", len(w.position.ahead), queueFrontSize)
	}
}

func TestEntryIsRewrittenIfAnEarlierWriteIsInFlight(t *testing.T) {
	e := entry{createRevision: 7, record: record{Offset: 100}}
	a, v := new(attempt), &view{own: &e, offset: 100}
	wantEqual(t, "nothing has changed", a.needsWrite(v, new(e)), false)
	wantEqual(t, "a new lease", a.needsWrite(v, new(e.renewedFor(20, newerLease, 0))), true)
	wantEqual(t, "the offset is below the token", a.needsWrite(&view{own: &e, offset: 99}, new(e)), true)
	for _, step := range []struct {
		what           string
		err            error
		inFlight, want bool
	}{
		{what: "a refusal", err: rpctypes.ErrNoSpace, inFlight: false, want: false},
		{what: "no answer", err: errEntryKeepsChanging, inFlight: true, want: true},
		{what: "a refusal after that", err: rpctypes.ErrNoSpace, inFlight: false, want: true},
		{what: "an answer to the second copy", err: nil, inFlight: true, want: false},
	} {
		a.noteWrite(step.err, step.inFlight)
		wantEqual(t, step.what, a.needsWrite(v, new(e)), step.want)
	}
}

func TestRequestWithoutAnAnswerMayStillArrive(t *testing.T) {
	for err, want := range map[error]bool{nil: false, rpctypes.ErrLeaseNotFound: false, rpctypes.ErrNoSpace: false, rpctypes.ErrTimeout: true, errEntryKeepsChanging: true} {
		if mayStillArrive(err) != want {
			t.Errorf("%v: want %t", err, want)
		}
	}
}

func TestAttemptIsRememberedWhileItHasSomethingToUndo(t *testing.T) {
	l := backend.Lease{Key: "key", Owner: "owner", TTL: time.Second}
	for what, change := range map[string]func(*attempt){
		"nothing":             func(*attempt) {},
		"a lease":             func(a *attempt) { a.lease.id = termLease },
		"an entry":            func(a *attempt) { a.entry = new(entry) },
		"a request in flight": func(a *attempt) { a.leasesToRevoke = []leaseID{termLease} },
	} {
		b := new(Backend)
		a := b.beginCall(l)
		change(a)
		a.endCall(l)
		wantEqual(t, what, b.beginCall(l) == a, what != "nothing")
	}
}

func TestOtherFormatsAreRefused(t *testing.T) {
	for _, value := range []string{`{"v":2}`, `{}`, `{"v":1,"ttl":"x"}`, `text`} {
		_, err := decodeEntry(&mvccpb.KeyValue{Value: []byte(value)})
		wantEqual(t, "the entry "+value, errors.Is(err, ErrFormat), true)
	}
	for _, value := range []string{"2:0000000000000007", "1:7", "1:000000000000000x"} {
		_, err := decodeOffset(&mvccpb.KeyValue{Value: []byte(value)})
		wantEqual(t, "the offset "+value, errors.Is(err, ErrFormat), true)
	}
	offset, err := decodeOffset(&mvccpb.KeyValue{Value: encodeOffset(7)})
	wantEqual(t, "an offset", offset == 7 && err == nil, true)
}

func TestSpareLeaseIsReusedOnceAndOnlyForItsTTL(t *testing.T) {
	var s spareLeases
	s.add(lease{termLease, 60, time.Now()})
	s.add(lease{parkLease, 30, time.Now()})
	s.add(lease{newerLease, 60, time.Now().Add(-time.Minute)})
	wantEqual(t, "the leases", []leaseID{s.take(60).id, s.take(60).id}, []leaseID{termLease, 0})
}
