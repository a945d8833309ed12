package suite

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A backend that changes a lease in several steps, such as a delete and an insert, looks right
// after each call. Only a call that comes between the steps shows the mistake.
var busyChecks = []check{
	{"busy/refusals", lawExclusion, "No other owner gets, renews or releases a key at any moment while its holder renews it or repeats its Acquire.", runWithinAllowance, busyRefusals},
	{"busy/inspect", lawOwnership, "Inspect reports a hold and one whole description at any moment while its holder renews and describes it.", needInspector | needDescriber | runWithinAllowance, busyInspect},
	{"busy/list", lawOwnership, "List returns each described hold once while its holder renews it, and while other keys come and go.", needLister | needDescriber | runWithinAllowance, busyList},
}

// These limit the rounds and the duration of a load with concurrent reads and writes.
const (
	busyRounds    = 600
	busyTimeLimit = time.Second
)

// busyHolder is a lock holder that keeps renewing and reacquiring its lease, with the same token.
type busyHolder struct {
	*loadLoop
	held  backend.Lease // the lease as it was granted
	reads atomic.Int64

	otherKeyCycles int
}

func newBusyHolder(t *trial, held backend.Lease) *busyHolder {
	t.relyOn(held)
	return &busyHolder{loadLoop: newLoad(t, busyRounds, busyTimeLimit), held: held}
}

func (h *busyHolder) write(round int) {
	t := h.t
	if round%2 == 0 {
		renewed := startingNow(h.held)
		h.mustSucceed("Renew by the holder, while others ask for the key", round, func() error { return t.b.Renew(t.ctx, renewed) })
		return
	}
	again := h.held
	again.Token = 0
	var got backend.Lease
	granted := h.mustSucceed("Acquire by the holder, while others ask for the key", round, func() (err error) {
		got, err = t.b.Acquire(t.ctx, again)
		return err
	})
	if granted && got.Token != h.held.Token {
		t.Fatalf("Acquire by the holder, while others ask for the key: token %d, want %d as before", got.Token, h.held.Token)
	}
}

// cycleOtherKey locks and unlocks another key. That can disturb the held key, since a store may
// keep several keys in one file or table.
func (h *busyHolder) cycleOtherKey() {
	t := h.t
	h.otherKeyCycles++
	want := t.newLeaseOf(t.key+fmt.Sprint(":", h.otherKeyCycles%8, "'"), longTTL)
	got, err := t.peer.Acquire(t.ctx, want)
	if err != nil || t.peer.Release(t.ctx, got) != nil { // other cases judge these answers
		t.releaseAtEnd(want)
	}
}

// countRead reports whether a read was answered while the lease was valid, and if so counts it.
func (h *busyHolder) countRead(err error) bool {
	if h.stopIfOverloaded(err) || !time.Now().Before(h.held.Until()) {
		return false
	}
	h.reads.Add(1)
	return true
}

// run writes to the lease and to other keys while the readers read.
func (h *busyHolder) run(write func(round int), readers ...func()) {
	h.t.Helper()
	h.overlap(write, append(readers, h.cycleOtherKey)...)
	h.finish()
	h.t.seen.Size.Reads = int(h.reads.Load())
}

func busyRefusals(t *trial) {
	h := newBusyHolder(t, t.mustAcquire(t.b, t.newLease(longTTL)))
	asks := func(b backend.Backend) func() {
		return func() {
			if h.wantRefused(b, h.held, "while the holder renewed the key and repeated its Acquire") {
				h.reads.Add(1)
			}
		}
	}
	pretends := func() {
		other := t.rivalLease(h.held)
		other.Token = max(h.held.Token, 1)
		if err := t.tryRenew(t.peer, other); h.countRead(err) && !errors.Is(err, backend.ErrLost) {
			t.Fatalf("Renew by another owner, while the holder renewed the key: %v, want ErrLost", err)
		}
		if err := t.retryUnknown(func() error { return t.peer.Release(t.ctx, other) }); h.countRead(err) && !errors.Is(err, backend.ErrLost) {
			t.Fatalf("Release by another owner, while the holder renewed the key: %v, want ErrLost", err)
		}
	}
	h.run(h.write, asks(t.b), asks(t.peer), pretends)
}

func busyInspect(t *trial) {
	h := newBusyHolder(t, t.operator.acquireDescribed("")[0])
	descriptions := []backend.Holder{holderOf(h.held), parkingHolder}
	write := func(round int) {
		h.write(round)
		h.mustSucceed("Describe by the holder", round, func() error { return stackOf(t.b).Describe(t.ctx, h.held, descriptions[round/2%2]) })
	}
	inspects := func(b backend.Backend) func() {
		return func() {
			seen, err := t.operator.tryInspect(b)
			if h.countRead(err) && (err != nil || !inspectionMatches(seen, h.held, descriptions...)) {
				t.Fatalf("Inspect, while the holder renewed and described the key: %+v by %+v, and the error %v; want it held with token %d by one of %+v",
					seen, seen.Holder, err, h.held.Token, descriptions)
			}
		}
	}
	h.run(write, inspects(t.b), inspects(t.peer))
}

func busyList(t *trial) {
	holds := t.operator.acquireDescribed("", ":3", ":6") // cycleOtherKey's keys sort between these
	h := newBusyHolder(t, holds[0])
	h.run(h.write, func() {
		all, err := t.operator.tryList(t.key)
		if !h.countRead(err) {
			return
		}
		listed := t.operator.byKey(t.key, all, err)
		for _, held := range holds {
			if seen := listed[held.Key]; !inspectionMatches(seen, held, holderOf(held)) {
				t.Fatalf("List, while a key was renewed and others came and went: %+v by %+v for %q, want it held with token %d by %+v",
					seen, seen.Holder, held.Key, held.Token, holderOf(held))
			}
		}
	})
}

// inspectionMatches reports whether seen is the state of a lease that is held, with one of the
// descriptions.
func inspectionMatches(seen backend.Inspection, held backend.Lease, descriptions ...backend.Holder) bool {
	described := seen.Holder != nil && slices.Contains(descriptions, *seen.Holder)
	return seen.Held && !seen.Revoked && !seen.Parked && seen.Token == held.Token && described
}
