package conformance

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var inspectChecks = []check{
	{"inspect/held", 3, "Inspect says whether a key is held, by which token and for how long, and changes nothing.", inspecting, inspectHeld},
	{"inspect/holder", 3, "Inspect reports a holder's description while it holds the key, and never for a later holder.", inspecting | describing, inspectHolder},
	{"inspect/waiting", 13, "Inspect tells a holder whether somebody waits, or that this is not known.", inspecting | waiting, inspectWaiting},
}

// inspects reports whether the backend offers Inspect, and describes the same of Describe.
func (t *trial) inspects() bool {
	_, err := backend.Resolve(raw(t.b)).Inspect(t.ctx, t.key)
	return !errors.Is(err, errors.ErrUnsupported)
}

func (t *trial) describes() bool {
	err := backend.Resolve(raw(t.b)).Describe(t.ctx, t.lease(long), backend.Holder{})
	return !errors.Is(err, errors.ErrUnsupported)
}

// inspect asks another client than the holder's.
func (t *trial) inspect() (seen backend.Inspection) {
	t.Helper()
	err := t.persist(func() (err error) {
		seen, err = backend.Resolve(raw(t.peer)).Inspect(t.ctx, t.key)
		return err
	})
	if err != nil {
		t.Fatalf("Inspect: %v, want nil", err)
	}
	return seen
}

func inspectHeld(t *trial) {
	if seen := t.inspect(); seen.Held {
		t.Errorf("Inspect of a key that nobody holds: %+v", seen)
	}
	held := t.acquire(t.b, t.lease(long))
	for range 3 {
		seen := t.inspect()
		if !seen.Held || seen.Endless || seen.Left <= 0 {
			t.Errorf("Inspect of a key that is held for %v: %+v", held.TTL, seen)
		}
		if seen.Token != held.Token && seen.Token != 0 && !t.unfenced {
			t.Errorf("Inspect: token %d, want that of the holder, %d, or zero", seen.Token, held.Token)
		}
	}
	t.holds(held)
	t.release(t.b, held)
	for deadline := time.Now().Add(soon); t.inspect().Held; time.Sleep(10 * time.Millisecond) {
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
	if seen := t.inspect(); seen.Holder == nil || *seen.Holder != by || seen.Token != held.Token {
		t.Errorf("Inspect after Describe: token %d of %+v, want %d of %+v", seen.Token, seen.Holder, held.Token, by)
	}
	t.holds(held)
	t.release(t.b, held)
	next := t.acquire(t.peer, t.lease(long))
	t.lost("Describe after the hold", describe)
	if seen := t.inspect(); seen.Holder != nil {
		t.Errorf("Inspect of a holder that has said nothing: %+v, as the one before said", *seen.Holder)
	}
	t.release(t.peer, next)
}

// inspectWaiting checks what mutex.Hold.Wanted relies on.
func inspectWaiting(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	t.countsWaiters(0, "before anybody came")
	next := t.queue(t.peer, long, 0)
	t.countsWaiters(1, "while one waits")
	t.release(t.b, held)
	held = t.served(next, waitLimit)
	t.countsWaiters(0, "after the only waiter got the key")
	t.release(t.peer, held)
}

// countsWaiters fails unless Inspect comes to say that so many wait, or that it does not know.
func (t *trial) countsWaiters(want int, when string) {
	t.Helper()
	for deadline := time.Now().Add(waitLimit); ; time.Sleep(10 * time.Millisecond) {
		got := t.inspect().Waiting
		if got == want || got == -1 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("Inspect %s: Waiting is %d, want %d, or -1 if that is not known", when, got, want)
		}
	}
}
