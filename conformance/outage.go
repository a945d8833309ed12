package conformance

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var outageChecks = []check{
	{"pause/prompt", 12, "While the store is paused no call is answered, each returns with its context, and the holder keeps its lease.", pausing, pausePrompt},
	{"pause/term", 10, "A lease whose term ends while the store is paused ends, and the next token is larger.", pausing | expiry, pauseTerm},
	{"minority/verbs", 11, "With a minority sick, every verb answers as it does without.", sickness, minorityVerbs},
	{"minority/after", 11, "When a sick minority is healthy again, no lease that was released comes back, and tokens rise.", sickness, minorityAfter},
	{"crash/holds", 1, "A lease outlives a crash of the store: no other gets the key, and its holder keeps it.", crashing, crashHolds},
	{"crash/released", 10, "A lease that was released and comes back with a crash of the store ends with its term.", crashing | expiry, crashReleased},
	{"crash/tokens", 5, "Tokens rise over a crash of the store.", crashing | fencing, crashTokens},
	{"forget/tokens", 5, "Tokens rise though the store has lost its data.", forgetting | fencing, forgetTokens},
	{"forget/loss", 3, "A holder whose lease the store has lost is told so, and does not get it back.", forgetting, forgetLoss},
	{"clock/tokens", 5, "Tokens rise though the store's clock is moved ahead and set back.", clock | fencing, clockTokens},
	{"clock/back", 1, "No lease ends early because the store's clock is set back.", clock | expiry, clockBack},
}

func pausePrompt(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	resume := paused(t)
	asked := t.faults.unanswered(t.b, resume)
	resume()
	kept := t.faults.recovered(held)
	for _, l := range asked {
		t.undo(t.b, l)
	}
	if kept {
		t.faults.survived(held)
		t.release(t.b, held)
	}
	t.free()
}

func pauseTerm(t *trial) {
	held := t.acquire(t.b, t.lease(t.short))
	resume := t.faults.during("the store is paused", t.h.Faults.Pause, t.b)
	time.Sleep(t.short + backend.Drift(t.short))
	resume()
	t.faults.recovered()
	time.Sleep(t.short + t.late) // in case its clock was paused too
	token, err := t.soonFree()
	if err != nil {
		t.Fatalf("a lease goes on though its term has passed twice: %v", err)
	}
	if !t.unfenced && token <= held.Token {
		t.Errorf("token %d after a lease with %d, want a larger one", token, held.Token)
	}
}

func minorityVerbs(t *trial) {
	heal := t.faults.during("a minority is sick", t.h.Faults.Minority, t.b)
	defer heal()
	var last backend.Token
	for range 5 {
		for _, b := range []backend.Backend{t.b, t.peer} {
			t.promptly("Acquire, Renew and Release with a minority sick", func() {
				held := t.soonAcquired(b)
				if !t.unfenced && held.Token <= last {
					t.Fatalf("token %d, want more than the %d before", held.Token, last)
				}
				last = held.Token
				t.refused(t.peer)
				t.refused(t.b)
				t.renew(b, held)
				t.release(b, held)
			})
		}
	}
}

func minorityAfter(t *trial) {
	before := t.acquire(t.b, t.lease(long))
	heal := t.faults.during("a minority is sick", t.h.Faults.Minority, t.b)
	t.release(t.b, before)
	during := t.soonAcquired(t.peer)
	t.release(t.peer, during)
	heal()
	t.faults.recovered()
	token, err := t.soonFree()
	if err != nil {
		t.Fatalf("the key should be free: %v", err)
	}
	if !t.unfenced && (during.Token <= before.Token || token <= during.Token) {
		t.Errorf("tokens %d, %d with a minority sick, and %d after: want them to rise", before.Token, during.Token, token)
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

// soonRising is rising during and after an outage.
func soonRising(t *trial, b backend.Backend, last backend.Token) backend.Token {
	t.Helper()
	got := t.soonAcquired(b)
	if got.Token <= last {
		t.Fatalf("token %d, want more than the %d before", got.Token, last)
	}
	t.release(b, got)
	return got.Token
}

func forgetTokens(t *trial) {
	last := soonRising(t, t.b, 0)
	for range 2 {
		t.faults.forget()
		last = soonRising(t, t.b, last)
		last = soonRising(t, t.peer, last)
	}
}

func forgetLoss(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	t.faults.forget()
	next, err := t.tryAcquire(t.peer, t.lease(long))
	switch {
	case errors.Is(err, backend.ErrHeld): // it has not lost this one
		t.renew(t.b, held)
		t.release(t.b, held)
	case err != nil:
		t.Fatalf("Acquire after the store has lost its data: %v, want a grant or ErrHeld", err)
	default:
		t.lost("Renew of a lease that got lost, while another holds", func() error { return t.b.Renew(t.ctx, held) })
		t.release(t.peer, next)
		t.lost("Renew of a lease that got lost", func() error { return t.b.Renew(t.ctx, held) })
	}
	t.free()
}

func clockTokens(t *trial) {
	last := soonRising(t, t.b, 0)
	for _, by := range []time.Duration{time.Hour, -time.Hour, -time.Hour, time.Hour} {
		t.faults.moveClock(by)
		t.faults.recovered()
		last = soonRising(t, t.b, last)
		last = soonRising(t, t.peer, last)
	}
}

func clockBack(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	t.faults.moveClock(-time.Hour)
	defer t.faults.moveClock(time.Hour)
	if t.faults.recovered(held) {
		t.faults.survived(held)
		t.release(t.b, held)
	}
	t.free()
}
