package suite

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

// waiterSteps are the test helpers that acquire the key through Wait.
type waiterSteps struct{ *trial }

// lock takes the key as package mutex does. It alternates Wait and Acquire, uses a new owner after
// each refusal, and keeps its place in the queue.
func (t waiterSteps) lock(ctx context.Context, b backend.Backend, ttl time.Duration, floor backend.Token) (backend.Lease, error) {
	return t.lockAs(ctx, b, func() backend.Lease {
		want := t.newLease(ttl)
		want.Token = floor
		return want
	})
}

// lockAs waits for the key and acquires it, calling attempt for each new lease request.
func (t waiterSteps) lockAs(ctx context.Context, b backend.Backend, attempt func() backend.Lease) (backend.Lease, error) {
	var ticket string
	for {
		want := attempt()
		want.Ticket = ticket
		got, err := waiterOf(b).Wait(ctx, want)
		granted := err == nil && got.TTL > 0
		if err == nil && !granted {
			ticket, want.Ticket, want.Start = got.Ticket, got.Ticket, time.Now()
			got, err = b.Acquire(ctx, want)
			granted = err == nil
		}
		if granted {
			t.releaseAtEnd(got)
			t.wantMatchingGrant(want, got)
			return got, nil
		}
		// Release the attempt after any error but ErrHeld, and on giving up, to leave the queue.
		refused := errors.Is(err, backend.ErrHeld)
		if !refused || ctx.Err() != nil {
			t.undo(b, want)
		}
		switch {
		case ctx.Err() != nil && refused:
			return backend.Lease{}, ctx.Err()
		case ctx.Err() != nil:
			return backend.Lease{}, err
		}
		// Avoid a busy loop, since Wait may return at once for no reason.
		time.Sleep(time.Millisecond + rand.N(4*time.Millisecond))
	}
}

// mustLock waits for the key and acquires it, or fails the case after wakeUpTimeout.
func (t waiterSteps) mustLock(b backend.Backend, ttl time.Duration, floor backend.Token) backend.Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.ctx, wakeUpTimeout)
	defer cancel()
	got, err := t.lock(ctx, b, ttl, floor)
	if err != nil {
		t.Fatalf("a waiter for a key that is free did not get it within %v: %v", wakeUpTimeout, err)
	}
	return got
}

// takeTurns waits for the key, holds it briefly and releases it, a number of times.
func (t waiterSteps) takeTurns(b backend.Backend, attempt func(ttl time.Duration) backend.Lease, turns int, hold time.Duration) {
	for n := range turns {
		got, err := t.lockAs(t.ctx, b, func() backend.Lease { return attempt(longTTL) })
		if err != nil {
			t.timingFatalf("a waiter had held the key %d times of %d when the time was up: %v", n, turns, err)
		}
		time.Sleep(hold)
		t.mustRelease(b, got)
	}
}

// enqueue starts a waiter, and gives it time to join the queue. The returned channel receives the
// waiter's lease, or is closed if the waiter fails.
func (t waiterSteps) enqueue(b backend.Backend, ttl time.Duration, floor backend.Token) <-chan backend.Lease {
	return t.inBackground(func() (backend.Lease, error) { return t.lock(t.ctx, b, ttl, floor) })
}

// enqueueReader waits for a shared lease in a goroutine. The returned channel receives the lease.
func (t waiterSteps) enqueueReader(b backend.Backend) <-chan backend.Lease {
	return t.inBackground(func() (backend.Lease, error) {
		return t.lockAs(t.ctx, b, func() backend.Lease { return t.readers.newAttempt(longTTL) })
	})
}

func (t waiterSteps) inBackground(lock func() (backend.Lease, error)) <-chan backend.Lease {
	got := make(chan backend.Lease, 1)
	t.background.Go(func() {
		defer close(got)
		if l, err := lock(); err == nil {
			got <- l
		}
	})
	time.Sleep(50 * time.Millisecond)
	return got
}

// handOver starts a waiter on b, releases held through t.b, and returns the waiter's lease.
func (t waiterSteps) handOver(held backend.Lease, b backend.Backend, ttl time.Duration, floor backend.Token) backend.Lease {
	t.Helper()
	w := t.enqueue(b, ttl, floor)
	t.mustRelease(t.b, held)
	return t.wantServed(w, wakeUpTimeout)
}

// wantServed waits until a waiter has the key.
func (t waiterSteps) wantServed(got <-chan backend.Lease, within time.Duration) backend.Lease {
	t.Helper()
	select {
	case l, ok := <-got:
		if !ok {
			t.timingFatalf("a waiter gave up without the key")
		}
		return l
	case <-time.After(within):
		t.timingFatalf("a waiter for a key that is free did not get it within %v", within)
	}
	return backend.Lease{}
}

// waitAndCancel blocks in Wait for the held key, cancels, and expects context.Canceled.
func (t waiterSteps) waitAndCancel(b backend.Backend) {
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	time.AfterFunc(50*time.Millisecond, cancel)
	t.wantError("a cancelled Wait", errorOf(t.lock(ctx, b, longTTL, 0)), context.Canceled)
}

// wakesUnsetFinding returns a "not checked" finding. It asks a backend's author to set Wakes.
func (h Harness) wakesUnsetFinding(seen string) report.Finding {
	if h.LayerName != "" {
		return report.Unchecked(seen)
	}
	f := report.NeedsField("Harness.Wakes")
	f.Why += " if a Release wakes the waiters: " + seen
	return f
}
