package suite

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A backend that changes a lease in several steps, such as a delete and an insert, looks right after
// each call. Only a call that comes between the steps shows the mistake.
var busyChecks = []check{
	{"busy/refusals", 1, "No other owner gets, renews or releases a key at any moment while its holder renews it or repeats its Acquire.", rationed, busyRefusals},
	{"busy/inspect", 3, "Inspect reports a hold and one whole description at any moment while its holder renews and describes it.", inspecting | describing | rationed, busyInspect},
	{"busy/list", 3, "List returns each described hold once while its holder renews it, and while other keys come and go.", listing | describing | rationed, busyList},
}

// The size of a load in which some callers read while others write.
const (
	busyRounds = 600
	busyTime   = time.Second
)

// busyHolder keeps writing to its lease, in each way that does not change its token.
type busyHolder struct {
	*load
	held  backend.Lease // as it was granted
	reads atomic.Int64

	neighbours int // how many other keys were locked
}

func newBusyHolder(t *trial, held backend.Lease) *busyHolder {
	t.relyOn(held)
	return &busyHolder{load: newLoad(t, busyRounds, busyTime), held: held}
}

func (h *busyHolder) write(round int) {
	t := h.t
	if round%2 == 0 {
		renewed := h.held
		renewed.Start = time.Now()
		h.succeeds("Renew by the holder, while others ask for the key", round, func() error { return t.b.Renew(t.ctx, renewed) })
		return
	}
	again := h.held
	again.Token = 0
	var got backend.Lease
	granted := h.succeeds("Acquire by the holder, while others ask for the key", round, func() (err error) {
		got, err = t.b.Acquire(t.ctx, again)
		return err
	})
	if granted && got.Token != h.held.Token {
		t.Fatalf("Acquire by the holder, while others ask for the key: token %d, want %d as before", got.Token, h.held.Token)
	}
}

// neighbour locks and unlocks another key, since a store may keep several keys in one file or table.
func (h *busyHolder) neighbour() {
	t := h.t
	h.neighbours++
	want := t.lease(long)
	want.Key += fmt.Sprint(":", h.neighbours%8, "'")
	got, err := t.peer.Acquire(t.ctx, want)
	if err != nil || t.peer.Release(t.ctx, got) != nil { // other cases judge these answers
		t.note(want)
	}
}

// judges counts a read, and reports whether it has an answer from within the holder's validity.
func (h *busyHolder) judges(err error) bool {
	if h.overloads(err) || !time.Now().Before(h.held.Until()) {
		return false
	}
	h.reads.Add(1)
	return true
}

// run has the holder and its neighbour write while the readers read.
func (h *busyHolder) run(write func(round int), readers ...func()) {
	h.t.Helper()
	h.overlap(write, append(readers, h.neighbour)...)
	h.finish()
	h.t.seen.Size.Reads = int(h.reads.Load())
}

func busyRefusals(t *trial) {
	h := newBusyHolder(t, t.acquire(t.b, t.lease(long)))
	asks := func(b backend.Backend) func() {
		return func() {
			if h.refuses(b, h.held, "while the holder renewed the key and repeated its Acquire") {
				h.reads.Add(1)
			}
		}
	}
	pretends := func() {
		other := t.batches.rival(h.held)
		other.Token = max(h.held.Token, 1)
		if err := t.persist(func() error { return t.peer.Renew(t.ctx, other) }); h.judges(err) && !errors.Is(err, backend.ErrLost) {
			t.Fatalf("Renew by another owner, while the holder renewed the key: %v, want ErrLost", err)
		}
		if err := t.persist(func() error { return t.peer.Release(t.ctx, other) }); h.judges(err) && !errors.Is(err, backend.ErrLost) {
			t.Fatalf("Release by another owner, while the holder renewed the key: %v, want ErrLost", err)
		}
	}
	h.run(h.write, asks(t.b), asks(t.peer), pretends)
}

func busyInspect(t *trial) {
	h := newBusyHolder(t, t.operator.described("")[0])
	descriptions := []backend.Holder{holderOf(h.held), parker}
	write := func(round int) {
		h.write(round)
		h.succeeds("Describe by the holder", round, func() error {
			by := descriptions[round/2%2]
			return backend.Resolve(raw(t.b)).Describe(t.ctx, h.held, by)
		})
	}
	inspects := func(b backend.Backend) func() {
		return func() {
			var seen backend.Inspection
			err := t.persist(func() (err error) {
				seen, err = backend.Resolve(raw(b)).Inspect(t.ctx, t.key)
				return err
			})
			if h.judges(err) && (err != nil || !shows(seen, h.held, descriptions...)) {
				t.Fatalf("Inspect, while the holder renewed and described the key: %+v by %+v, and the error %v; want it held with token %d by one of %+v",
					seen, seen.Holder, err, h.held.Token, descriptions)
			}
		}
	}
	h.run(write, inspects(t.b), inspects(t.peer))
}

func busyList(t *trial) {
	holds := t.operator.described("", ":3", ":6") // the neighbour's keys come between these
	h := newBusyHolder(t, holds[0])
	h.run(h.write, func() {
		all, err := t.operator.tryList(t.key)
		if !h.judges(err) {
			return
		}
		listed := t.operator.byKey(t.key, all, err)
		for _, held := range holds {
			if seen := listed[held.Key]; !shows(seen, held, holderOf(held)) {
				t.Fatalf("List, while a key was renewed and others came and went: %+v by %+v for %q, want it held with token %d by %+v",
					seen, seen.Holder, held.Key, held.Token, holderOf(held))
			}
		}
	})
}

// shows reports whether seen is the state of a lease that is held, with one of the descriptions.
func shows(seen backend.Inspection, held backend.Lease, descriptions ...backend.Holder) bool {
	described := seen.Holder != nil && slices.Contains(descriptions, *seen.Holder)
	return seen.Held && !seen.Revoked && !seen.Parked && seen.Token == held.Token && described
}
