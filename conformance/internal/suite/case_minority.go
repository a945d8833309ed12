package suite

import "github.com/distmutex/distmutex/backend"

var minorityChecks = []check{
	{"minority/verbs", 11, "With a minority sick, every verb answers as it does without.", sickness, minorityVerbs},
	{"minority/after", 11, "When a sick minority is healthy again, no lease that was released comes back, and tokens rise.", sickness, minorityAfter},
}

func minorityVerbs(t *trial) {
	heal := t.faults.during("a minority is sick", t.h.Faults.Minority, t.b)
	defer heal()
	var last backend.Token
	for range 5 {
		for _, b := range []backend.Backend{t.b, t.peer} {
			t.promptly("Acquire, Renew and Release with a minority sick", func() {
				held := t.soonAcquired(b)
				t.wantLaterToken(held.Token, last)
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
	t.wantLaterToken(during.Token, before.Token)
	t.wantLaterToken(token, during.Token)
}
