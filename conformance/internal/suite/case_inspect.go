package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var inspectChecks = []check{
	{"inspect/held", 3, "Inspect says whether a key is held, by which token and for how long, and changes nothing.", inspecting, inspectHeld},
	{"inspect/holder", 3, "Inspect reports a holder's description while it holds the key, and never for a later holder.", inspecting | describing, inspectHolder},
	{"inspect/waiting", 13, "Inspect tells a holder whether somebody waits, or that this is not known.", inspecting | waiting, inspectWaiting},
}

func inspectHeld(t *trial) {
	if seen := t.operator.inspect(); seen.Held {
		t.Errorf("Inspect of a key that nobody holds: %+v", seen)
	}
	held := t.acquire(t.b, t.lease(long))
	for range 3 {
		seen := t.operator.inspect()
		if !seen.Held || seen.Endless || seen.Left <= 0 {
			t.Errorf("Inspect of a key that is held for %v: %+v", held.TTL, seen)
		}
		if seen.Token != held.Token && seen.Token != 0 && !t.unfenced {
			t.Errorf("Inspect: token %d, want that of the holder, %d, or zero", seen.Token, held.Token)
		}
	}
	t.holds(held)
	t.release(t.b, held)
	for deadline := time.Now().Add(soon); t.operator.inspect().Held; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("Inspect of a key that was released %v ago: it is held", soon)
		}
	}
	t.free()
}

func inspectHolder(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	by := backend.Holder{Host: "host", PID: 7, Process: "program", Label: "label", Since: held.Start.UTC().Truncate(time.Millisecond)}
	describe := func() error { return backend.Resolve(raw(t.b)).Describe(t.ctx, held, by) }
	if err := t.persist(describe); err != nil {
		t.Fatalf("Describe by the holder: %v, want nil", err)
	}
	if seen := t.operator.inspect(); seen.Holder == nil || *seen.Holder != by || seen.Token != held.Token {
		t.Errorf("Inspect after Describe: token %d of %+v, want %d of %+v", seen.Token, seen.Holder, held.Token, by)
	}
	t.holds(held)
	t.release(t.b, held)
	next := t.acquire(t.peer, t.lease(long))
	t.lost("Describe after the hold", describe)
	if seen := t.operator.inspect(); seen.Holder != nil {
		t.Errorf("Inspect of a holder that has said nothing: %+v, as the one before said", *seen.Holder)
	}
	t.release(t.peer, next)
}

// inspectWaiting checks what mutex.Hold.Wanted relies on.
func inspectWaiting(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	t.operator.countsWaiters(0, "before anybody came")
	next := t.waiters.queue(t.peer, long, 0)
	t.operator.countsWaiters(1, "while one waits")
	t.release(t.b, held)
	held = t.waiters.served(next, waitLimit)
	t.operator.countsWaiters(0, "after the only waiter got the key")
	t.release(t.peer, held)
}
