package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var pauseChecks = []check{
	{"pause/cancel", lawPromptCancel, "Every call to a paused store returns when it is cancelled, long before its deadline.", needPause, pauseCancel},
	{"pause/own-reply", lawExclusion, "The reply to a call that has ended while the store was paused answers no later call.", needPause, pauseOwnReply},
	{"pause/prompt", lawErrors, "While the store is paused no call is answered, each returns with its context, and the holder keeps its lease.", needPause, pausePrompt},
	{"pause/term", lawNoOrphans, "A lease whose term ends while the store is paused ends, and the next token is larger.", needPause | needExpiry, pauseTerm},
}

func pausePrompt(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	resume := pauseStore(t)
	asked := t.faults.wantAllTimeOut(t.b, resume)
	resume()
	kept := t.faults.awaitRecovery(held)
	for _, l := range asked {
		t.undo(t.b, l)
	}
	if kept {
		t.faults.wantSurvivedThenRelease(held)
	}
	t.wantKeyFree()
}

func pauseTerm(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(t.shortTTL))
	resume := pauseStore(t)
	time.Sleep(t.shortTTL + backend.Drift(t.shortTTL))
	resume()
	t.faults.awaitRecovery()
	time.Sleep(t.shortTTL + t.h.Late) // the server's clock may have been paused too
	token, err := t.cycleWhenFree()
	if err != nil {
		t.Fatalf("a lease goes on though its term has passed twice: %v", err)
	}
	t.wantLaterToken(token, held.Token)
}

func pauseCancel(t *trial) { wantAllCancellable(t, pauseStore) }

func pauseOwnReply(t *trial) { wantNoStaleReply(t, pauseStore) }
