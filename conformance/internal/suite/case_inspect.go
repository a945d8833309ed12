package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var inspectChecks = []check{
	{"inspect/held", lawOwnership, "Inspect says whether a key is held, by which token and for how long, and changes nothing.", needInspector, inspectHeld},
	{"inspect/holder", lawOwnership, "Inspect reports a holder's description while it holds the key, and never for a later holder.", needInspector | needDescriber, inspectHolder},
	{"inspect/waiting", lawWaking, "Inspect tells a holder whether somebody waits, or that this is not known.", needInspector | needWaiter, inspectWaiting},
}

func inspectHeld(t *trial) {
	if seen := t.operator.inspect(); seen.Held {
		t.Errorf("Inspect of a key that nobody holds: %+v", seen)
	}
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	for range 3 {
		seen := t.operator.inspect()
		if !seen.Held || seen.Endless || seen.Left <= 0 {
			t.Errorf("Inspect of a key that is held for %v: %+v", held.TTL, seen)
		}
		if seen.Token != held.Token && seen.Token != 0 && !t.h.Unfenced {
			t.Errorf("Inspect: token %d, want that of the holder, %d, or zero", seen.Token, held.Token)
		}
	}
	t.wantHeldThenRelease(t.b, held)
	for deadline := time.Now().Add(promptCallLimit); t.operator.inspect().Held; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.timingFatalf("Inspect of a key that was released %v ago: it is held", promptCallLimit)
		}
	}
	t.wantKeyFree()
}

func inspectHolder(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	by := backend.Holder{Host: "host", PID: 7, Process: "program", Label: "label", Since: held.Start.UTC().Truncate(time.Millisecond)}
	describe := func() error { return stackOf(t.b).Describe(t.ctx, held, by) }
	t.wantNil("Describe by the holder", t.retryUnknown(describe))
	if seen := t.operator.inspect(); seen.Holder == nil || *seen.Holder != by || seen.Token != held.Token {
		t.Errorf("Inspect after Describe: token %d of %+v, want %d of %+v", seen.Token, seen.Holder, held.Token, by)
	}
	t.wantHeldThenRelease(t.b, held)
	next := t.mustAcquire(t.peer, t.newLease(longTTL))
	t.wantErrLost("Describe after the hold", describe)
	if seen := t.operator.inspect(); seen.Holder != nil {
		t.Errorf("Inspect of a holder that has said nothing: %+v, as the one before said", *seen.Holder)
	}
	t.mustRelease(t.peer, next)
}

// inspectWaiting checks that Inspect reports waiters, which mutex.Hold.Wanted relies on.
func inspectWaiting(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.operator.wantWaiters(0, "before anybody came")
	next := t.waiters.enqueue(t.peer, longTTL, 0)
	t.operator.wantWaiters(1, "while one waits")
	t.mustRelease(t.b, held)
	held = t.waiters.wantServed(next, wakeUpTimeout)
	t.operator.wantWaiters(0, "after the only waiter got the key")
	t.mustRelease(t.peer, held)
}
