package suite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var crashChecks = []check{
	{"crash/client", 10, "A client that is cut off in the middle of a verb keeps its key from others no longer than its term.", cutting | expiry, crashClient},
	{"crash/holds", 1, "A lease outlives a crash of the store: no other gets the key, and its holder keeps it.", crashing, crashHolds},
	{"crash/released", 10, "A lease that was released and comes back with a crash of the store ends with its term.", crashing | expiry, crashReleased},
	{"crash/tokens", 5, "Tokens rise over a crash of the store.", crashing | fencing, crashTokens},
}

func crashClient(t *trial) {
	key := t.key
	var cuts []string
	for _, verb := range []string{"Acquire", "Renew", "Release"} {
		for answers := 0; cutOff(t, verb, answers, briefly); answers++ {
			cuts = append(cuts, fmt.Sprintf("%s, after %d answers", verb, answers))
			if t.key = key + fmt.Sprint(len(cuts)); answers == mostAnswers {
				t.harnessFailed("Faults.CutOff says that it cut off a client which got %d answers to one %s", answers, verb)
			}
		}
	}
	if len(cuts) == 0 {
		t.harnessFailed("Faults.CutOff has cut no client off")
	}
	time.Sleep(t.short + t.late)
	for i, cut := range cuts {
		if t.key = key; i > 0 {
			t.key += fmt.Sprint(i)
		}
		freeAfter(t, cut)
	}
}

// cutOff has a client of its own begin a verb, and says whether it was cut off in it.
func cutOff(t *trial, verb string, answers int, wait time.Duration) bool {
	t.Helper()
	b := t.history.Record("victim", t.h.Peer(t.TB, raw(t.b)))
	call := verbsOf(b)[verb]
	other := t.lease(long)
	other.Key += "~"
	t.release(b, t.acquire(b, other)) // by now it has all that it begins with
	want := t.lease(t.short)
	if verb != "Acquire" {
		_, _ = t.tryAcquire(b, want) // where the machine stalls, its term may be over by now
	}
	t.faults.record(fmt.Sprintf("the victim is cut off after %d answers", answers))
	cut := t.h.Faults.CutOff(t.TB, raw(b), answers)
	ctx, cancel := context.WithTimeout(t.ctx, wait)
	defer cancel()
	_ = call(ctx, want) // what is left of it ends with its term
	unanswered := ctx.Err() != nil
	// On a busy machine the store may not have answered yet, so there was nothing to cut.
	return cut() || unanswered && wait < soon && cutOff(t, verb, answers, soon)
}

// freeAfter expects that others get the key of a client that has gone.
func freeAfter(t *trial, cut string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.ctx, t.terms.soonAfterLook())
	defer cancel()
	refused := false
	for {
		want := t.lease(long)
		t.note(want)
		_, err := t.peer.Acquire(ctx, want)
		refusedAtDeadline := errors.Is(err, backend.ErrHeld) && ctx.Err() != nil
		switch {
		case err == nil:
			t.release(t.peer, want)
			return
		case refusedAtDeadline, refused && errors.Is(err, context.DeadlineExceeded):
			t.Fatalf("a client was cut off in the middle of %s. %v after its term the key is still held: "+
				"write a lease and its expiry in one request", cut, soon)
		case errors.Is(err, context.DeadlineExceeded):
			t.Fatalf("a client was cut off in the middle of %s. For %v after its term no Acquire of the key was answered: "+
				"what the client had locked in the store (a row, in a transaction) stays locked. Let each verb be one request", cut, soon)
		case !errors.Is(err, backend.ErrHeld):
			t.Fatalf("a client was cut off in the middle of %s. %v after its term the key can't be had: %v", cut, soon, err)
		}
		refused = true
		time.Sleep(10 * time.Millisecond)
	}
}

func crashHolds(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	restart := t.faults.crash()
	other := t.lease(long)
	t.note(other)
	ctx, cancel := context.WithTimeout(t.ctx, briefly)
	err := t.faults.returns("Acquire", func() error { _, err := t.peer.Acquire(ctx, other); return err }, restart)
	cancel()
	if err == nil {
		t.Fatalf("during the crash another was granted the key")
	}
	restart()
	if !errors.Is(err, backend.ErrHeld) {
		t.undo(t.peer, other)
	}
	if t.faults.recovered(held) {
		t.faults.survived(held)
		t.release(t.b, held)
	}
	t.free()
}

// A release need not be on disk: losing it only keeps the key locked for its term.
func crashReleased(t *trial) {
	held, err := t.tryAcquire(t.b, t.lease(t.short))
	if err == nil {
		err = t.tryRelease(t.b, held)
	}
	if err != nil && !errors.Is(err, backend.ErrLost) && !t.unknown(err) { // where the machine stalls
		t.Fatalf("Acquire and Release of a free key: %v, want nil", err)
	}
	t.faults.crash()()
	t.faults.recovered()
	time.Sleep(t.short + t.late)
	t.free()
}

func crashTokens(t *trial) {
	last := soonRising(t, t.b, 0)
	for range 2 {
		t.faults.crash()()
		t.faults.recovered()
		last = soonRising(t, t.b, last)
		last = soonRising(t, t.peer, last)
	}
}
