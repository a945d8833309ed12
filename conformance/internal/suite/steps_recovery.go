package suite

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// releaseQuietly releases failed attempts, as the contract requires, so that the client can drop
// its state for them. It ignores errors, since the client may not have recovered yet.
func releaseQuietly(ctx context.Context, b backend.Backend, attempts ...backend.Lease) {
	ctx, cancel := context.WithTimeout(ctx, promptCallLimit)
	defer cancel()
	for _, l := range attempts {
		_ = b.Release(ctx, l)
	}
}

// wantClientsRecover ends the faults, and checks that both clients answer correctly again.
func (t *faultSteps) wantClientsRecover() {
	t.Helper()
	for _, end := range t.endFuncs {
		end()
	}
	for _, b := range []backend.Backend{t.b, t.peer} {
		if err := t.awaitClient(b); err != nil {
			t.timingFatalf("a client does not work again within %v after the fault: %v", t.recoveryLimit(), err)
		}
	}
}

func (t *faultSteps) recoveryLimit() time.Duration {
	if t.virtual {
		return virtualRecoveryTimeout
	}
	return recoveryTimeout
}

// awaitClient waits until a client answers correctly. On a time-out it returns the first error.
func (t *faultSteps) awaitClient(b backend.Backend) error {
	// Detach from t.ctx, which may have timed out.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.ctx), t.recoveryLimit())
	defer cancel()
	// These faults may still be dropping leases, so two holders are no failure after them.
	mayLoseLeases := t.needs&needLeaseEndingFault != 0
	first := t.cycle(ctx, b)
	for err, pause := first, 10*time.Millisecond; err != nil; pause = min(2*pause, time.Second) {
		if errors.Is(err, errTwoHolders) && !mayLoseLeases {
			t.provenFatalf("while a client recovered, %v", err)
		}
		if ctx.Err() != nil || !t.virtual && t.h.pastDeadline() {
			return first
		}
		time.Sleep(pause)
		err = t.cycle(ctx, b)
	}
	return nil
}

const callsInCycle = 4

var errTwoHolders = errors.New("two held the key at once")

// cycle acquires a new key, checks that a rival is refused, and renews and releases the key. It
// returns an error for the first wrong answer.
func (t *faultSteps) cycle(ctx context.Context, b backend.Backend) error {
	want := t.newLeaseOf(t.key+"~"+crand.Text()[:8], longTTL)
	held, err := b.Acquire(ctx, want)
	if err != nil {
		t.releaseAtEnd(want)
		releaseQuietly(ctx, b, want)
		return fmt.Errorf("a free key is not granted: %w", err)
	}
	rival := t.rivalLease(want)
	if _, err := b.Acquire(ctx, rival); !errors.Is(err, backend.ErrHeld) {
		t.releaseAtEnd(want)
		t.releaseAtEnd(rival)
		defer releaseQuietly(ctx, b, rival, held)
		if err == nil && time.Now().Before(held.Until()) {
			return errTwoHolders
		}
		return fmt.Errorf("another owner gets the error %v for a held key, not ErrHeld", err)
	}
	held.Start = time.Now()
	if err := errors.Join(b.Renew(ctx, held), b.Release(ctx, held)); err != nil {
		t.releaseAtEnd(want)
		return fmt.Errorf("the holder can't renew and release: %w", err)
	}
	return nil
}
