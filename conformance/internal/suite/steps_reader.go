package suite

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// readerSteps are the test helpers for shared leases.
type readerSteps struct{ *trial }

// newAttempt returns a reader's lease for the trial's key, with a new owner.
func (t readerSteps) newAttempt(ttl time.Duration) backend.Lease {
	want := t.newLease(ttl)
	want.Reader = true
	return want
}

// mustRead gets a shared lease of a key that no writer holds or waits for. It retries, since a
// backend may refuse readers for a moment to give writers a chance.
func (t readerSteps) mustRead(b backend.Backend, ttl time.Duration) backend.Lease {
	t.Helper()
	for deadline := time.Now().Add(wakeUpTimeout); ; time.Sleep(20 * time.Millisecond) {
		want := t.newAttempt(ttl)
		switch got, err := t.tryAcquire(b, want); {
		case err == nil && (!got.Shared || !got.Reader):
			t.Fatalf("a reader's grant has Reader %v and Shared %v, want both", got.Reader, got.Shared)
		case err == nil:
			t.wantMatchingGrant(want, got)
			return got
		case ttl < t.longTTL && t.isOutcomeUnknown(err) && time.Since(want.Start) > ttl/2:
			t.terms.inconclusive(machineStalled) // a backend may refuse a lease that is nearly over
		case !errors.Is(err, backend.ErrHeld) || want.Start.After(deadline):
			t.Fatalf("Acquire by a reader of a key that no writer holds or wants: %v, want a grant", err)
		}
	}
}

// wantKeptOut checks that a reader is refused a key that another owner holds exclusively.
func (t readerSteps) wantKeptOut(holder string) {
	t.Helper()
	t.wantError("Acquire by a reader of a key that "+holder, errorOf(t.tryAcquire(t.peer, t.newAttempt(longTTL))), backend.ErrHeld)
}

// awaitKeptOut waits until a waiting writer blocks new readers. It requires an unbroken period of
// refusals, since a backend may also refuse readers briefly when no writer waits.
func (t readerSteps) awaitKeptOut() {
	t.Helper()
	const stay = 1500 * time.Millisecond
	began := time.Now()
	for since := began; time.Since(since) < stay; time.Sleep(stay / 20) {
		want := t.newAttempt(longTTL)
		got, err := t.tryAcquire(t.peer, want)
		if err != nil {
			continue
		}
		t.mustRelease(t.peer, got)
		if since = time.Now(); want.Start.Sub(began) > wakeUpTimeout {
			if !t.h.Wakes {
				t.end(t.h.wakesUnsetFinding("readers overtake a writer, whose Wait may only poll"))
			}
			t.timingFatalf("a reader got the key although a writer had waited for %v, want ErrHeld", wakeUpTimeout)
		}
	}
}
