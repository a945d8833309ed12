package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var pauseChecks = []check{
	{"pause/cancel", 8, "Every call to a paused store returns when it is cancelled, long before its deadline.", pausing, pauseCancel},
	{"pause/own-reply", 1, "The reply to a call that has ended while the store was paused answers no later call.", pausing, pauseOwnReply},
	{"pause/prompt", 12, "While the store is paused no call is answered, each returns with its context, and the holder keeps its lease.", pausing, pausePrompt},
	{"pause/term", 10, "A lease whose term ends while the store is paused ends, and the next token is larger.", pausing | expiry, pauseTerm},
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
	t.wantLaterToken(token, held.Token)
}

func pauseCancel(t *trial) { cancelsAll(t, paused) }

func pauseOwnReply(t *trial) { ownReply(t, paused) }
