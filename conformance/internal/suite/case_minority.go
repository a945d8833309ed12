package suite

import "github.com/distmutex/distmutex/backend"

var minorityChecks = []check{
	{"minority/verbs", lawSickMinority, "With a minority sick, every verb answers as it does without.", needMinority, minorityVerbs},
	{"minority/after", lawSickMinority, "When a sick minority is healthy again, no lease that was released comes back, and tokens rise.", needMinority, minorityAfter},
}

func minorityVerbs(t *trial) {
	heal := t.faults.start("a minority is sick", t.h.Faults.Minority, t.b)
	defer heal()
	var last backend.Token
	for range 5 {
		for _, b := range []backend.Backend{t.b, t.peer} {
			t.wantPromptReturn("Acquire, Renew and Release with a minority sick", func() {
				held := t.mustAcquireWhenFree(b)
				t.wantLaterToken(held.Token, last)
				last = held.Token
				t.wantErrHeld(t.peer)
				t.wantErrHeld(t.b)
				t.mustRenew(b, held)
				t.mustRelease(b, held)
			})
		}
	}
}

func minorityAfter(t *trial) {
	before := t.mustAcquire(t.b, t.newLease(longTTL))
	heal := t.faults.start("a minority is sick", t.h.Faults.Minority, t.b)
	t.mustRelease(t.b, before)
	during := t.mustAcquireWhenFree(t.peer)
	t.mustRelease(t.peer, during)
	heal()
	t.faults.awaitRecovery()
	token, err := t.cycleWhenFree()
	if err != nil {
		t.Fatalf("the key should be free: %v", err)
	}
	t.wantLaterToken(during.Token, before.Token)
	t.wantLaterToken(token, during.Token)
}
