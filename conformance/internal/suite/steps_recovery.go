package suite

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// giveUp releases attempts that have failed, as the contract asks of a caller: a client may keep
// something for each until then. It judges no answer, since the client may not have recovered yet.
func giveUp(ctx context.Context, b backend.Backend, attempts ...backend.Lease) {
	ctx, cancel := context.WithTimeout(ctx, soon)
	defer cancel()
	for _, l := range attempts {
		_ = b.Release(ctx, l)
	}
}

// worksAgain ends the faults, and checks that both clients come to give the right answers again.
func (t *faultSteps) worksAgain() {
	t.Helper()
	for _, end := range t.ends {
		end()
	}
	for _, b := range []backend.Backend{t.b, t.peer} {
		if err := t.recovers(b); err != nil {
			t.Fatalf("a client does not work again within %v after the fault: %v", t.recoveryLimit(), err)
		}
	}
}

func (t *faultSteps) recoveryLimit() time.Duration {
	if t.virtual {
		return virtualRecovery
	}
	return recovery
}

// recovers waits until a client gives the right answers. If it never does, recovers returns the first wrong one.
func (t *faultSteps) recovers(b backend.Backend) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.ctx), t.recoveryLimit()) // the case may have used up its budget
	defer cancel()
	mayLoseLeases := t.needs&(crashing|forgetting|clock) != 0 // such a fault may still be taking effect
	first := t.cycle(ctx, b)
	for err, pause := first, 10*time.Millisecond; err != nil; pause = min(2*pause, time.Second) {
		if errors.Is(err, errTwoHolders) && !mayLoseLeases {
			t.provenf("while a client recovered, %v", err)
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

// cycle makes each call of a hold on a new key, and returns the first answer that is not the right one.
func (t *faultSteps) cycle(ctx context.Context, b backend.Backend) error {
	want := t.lease(long)
	want.Key += "~" + crand.Text()[:8]
	held, err := b.Acquire(ctx, want)
	if err != nil {
		t.note(want)
		giveUp(ctx, b, want)
		return fmt.Errorf("a free key is not granted: %w", err)
	}
	rival := t.batches.rival(want)
	if _, err := b.Acquire(ctx, rival); !errors.Is(err, backend.ErrHeld) {
		t.note(want)
		t.note(rival)
		defer giveUp(ctx, b, rival, held)
		if err == nil && time.Now().Before(held.Until()) {
			return errTwoHolders
		}
		return fmt.Errorf("another owner gets the error %v for a held key, not ErrHeld", err)
	}
	held.Start = time.Now()
	if err := errors.Join(b.Renew(ctx, held), b.Release(ctx, held)); err != nil {
		t.note(want)
		return fmt.Errorf("the holder can't renew and release: %w", err)
	}
	return nil
}
