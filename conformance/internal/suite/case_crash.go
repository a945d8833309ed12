package suite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var crashChecks = []check{
	{"crash/client", lawNoOrphans, "A client that is cut off in the middle of a verb keeps its key from others no longer than its term.", needCutOff | needExpiry, crashClient},
	{"crash/holds", lawExclusion, "A lease outlives a crash of the store: no other gets the key, and its holder keeps it.", needCrash, crashHolds},
	{"crash/released", lawNoOrphans, "A lease that was released and comes back with a crash of the store ends with its term.", needCrash | needExpiry, crashReleased},
	{"crash/tokens", lawTokens, "Tokens rise over a crash of the store.", needCrash | needTokens, crashTokens},
}

func crashClient(t *trial) {
	key := t.key
	var cuts []string
	for _, verb := range []string{"Acquire", "Renew", "Release"} {
		for answers := 0; cutOffDuring(t, verb, answers, briefWait); answers++ {
			cuts = append(cuts, fmt.Sprintf("%s, after %d answers", verb, answers))
			if t.key = key + fmt.Sprint(len(cuts)); answers == maxAnswersPerCall {
				t.harnessFailed("Faults.CutOff says that it cut off a client which got %d answers to one %s", answers, verb)
			}
		}
	}
	if len(cuts) == 0 {
		t.harnessFailed("Faults.CutOff has cut no client off")
	}
	time.Sleep(t.shortTTL + t.h.Late)
	for i, cut := range cuts {
		if t.key = key; i > 0 {
			t.key += fmt.Sprint(i)
		}
		wantFreeAfterCutOff(t, cut)
	}
}

// cutOffDuring starts a call on a new client, and reports whether the fault cut the call off.
func cutOffDuring(t *trial, verb string, answers int, wait time.Duration) bool {
	t.Helper()
	b := t.history.Record("victim", t.h.Peer(t.TB, unrecorded(t.b)))
	call := verbsOf(b)[verb]
	t.mustRelease(b, t.mustAcquire(b, t.newLeaseOf(t.key+"~", longTTL))) // warm the client up
	want := t.newLease(t.shortTTL)
	if verb != "Acquire" {
		_, _ = t.tryAcquire(b, want) // ignore errors: a stall may have used up the short TTL
	}
	t.faults.record(fmt.Sprintf("the victim is cut off after %d answers", answers))
	cut := t.h.Faults.CutOff(t.TB, unrecorded(b), answers)
	ctx, cancel := context.WithTimeout(t.ctx, wait)
	defer cancel()
	_ = call(ctx, want) // any lease that this call leaves behind will expire
	unanswered := ctx.Err() != nil
	// If the call timed out before the fault hit, as on a busy machine, retry with more time.
	return cut() || unanswered && wait < promptCallLimit && cutOffDuring(t, verb, answers, promptCallLimit)
}

// wantFreeAfterCutOff checks that the peer gets the key of a client that was cut off.
func wantFreeAfterCutOff(t *trial, cut string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.ctx, t.terms.takeoverLimit())
	defer cancel()
	refused := false
	for {
		want := t.trackedLease(t.key, longTTL)
		_, err := t.peer.Acquire(ctx, want)
		refusedAtDeadline := errors.Is(err, backend.ErrHeld) && ctx.Err() != nil
		switch {
		case err == nil:
			t.mustRelease(t.peer, want)
			return
		case refusedAtDeadline, refused && errors.Is(err, context.DeadlineExceeded):
			t.timingFatalf("a client was cut off in the middle of %s. %v after its term the key is still held: "+
				"write a lease and its expiry in one request", cut, promptCallLimit)
		case errors.Is(err, context.DeadlineExceeded):
			t.timingFatalf("a client was cut off in the middle of %s. For %v after its term no Acquire of the key was answered: "+
				"what the client had locked in the store (a row, in a transaction) stays locked. Let each verb be one request", cut, promptCallLimit)
		case !errors.Is(err, backend.ErrHeld):
			t.timingFatalf("a client was cut off in the middle of %s. %v after its term the key can't be had: %v", cut, promptCallLimit, err)
		}
		refused = true
		time.Sleep(10 * time.Millisecond)
	}
}

func crashHolds(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	restart := t.faults.crash()
	other := t.trackedLease(t.key, longTTL)
	err := t.faults.callBriefly("Acquire", atDeadline, func(ctx context.Context) error { return errorOf(t.peer.Acquire(ctx, other)) }, restart)
	if err == nil {
		t.Fatalf("during the crash another was granted the key")
	}
	restart()
	if !errors.Is(err, backend.ErrHeld) {
		t.undo(t.peer, other)
	}
	if t.faults.awaitRecovery(held) {
		t.faults.wantSurvivedThenRelease(held)
	}
	t.wantKeyFree()
}

// crashReleased checks that a released key is free after its TTL, even if a crash undid Release.
func crashReleased(t *trial) {
	held, err := t.tryAcquire(t.b, t.newLease(t.shortTTL))
	if err == nil {
		err = t.tryRelease(t.b, held)
	}
	// Accept ErrLost or an unknown outcome, since a stall of the machine can cause either.
	if err != nil && !errors.Is(err, backend.ErrLost) && !t.isOutcomeUnknown(err) {
		t.Fatalf("Acquire and Release of a free key: %v, want nil", err)
	}
	t.faults.crash()()
	t.faults.awaitRecovery()
	time.Sleep(t.shortTTL + t.h.Late)
	t.wantKeyFree()
}

func crashTokens(t *trial) {
	wantTokensRiseOver(t, 2, func(int) {
		t.faults.crash()()
		t.faults.awaitRecovery()
	})
}
