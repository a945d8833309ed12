package suite

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A store's own limit, such as a maximum TTL or an expiry time for table rows, may end a long lease
// early. Cases with short terms would not detect that.
var longestChecks = []check{
	{"longest/term", lawValidity, "A lease with the backend's largest term lasts to the end of its validity, whichever call began that term.", needExpiry | needTimeJump, longestTerm},
	{"longest/park", lawValidity, "A key that is parked for MaxPark stays locked that long, so no record expires before.", needParker | needExpiry | needTimeJump, longestPark},
	{"longest/hold", lawValidity, "A lease that is renewed in time lasts for many weeks, so nothing expires by the age of a hold or a record.", needExpiry | needTimeJump | runWithinAllowance, longestHold},
	{"longest/idle", lawTokens, "Tokens rise although a key was not used for longer than MaxPark.", needTokens | needTimeJump, longestIdle},
}

func longestTerm(t *trial) {
	c := fastClock(t)
	t.seen.Term = wantPromisesKept(t, c, beginTerms(t, backend.MaxTTL))
}

func longestPark(t *trial) {
	c := fastClock(t)
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	until := t.parks.mustPark(held, held.Until(), backend.MaxPark)
	t.seen.Park = wantPromisesKept(t, c, []promisedExpiry{{"Park", t.key, backend.MaxPark, until}})
}

// These limit longestHold: by renewals if TTLs are short, and by time if the backend is slow.
const (
	longestHoldRenewals = 500
	longestHoldTime     = 2 * time.Second
)

func longestHold(t *trial) {
	c := fastClock(t)
	lastAge := backend.MaxPark // Faults.MoveClock only has to support MaxPark plus a day
	if t.virtual {
		lastAge *= 2
	}
	began := c.now()
	held := t.mustAcquire(t.b, t.newLease(backend.MaxTTL))
	validity := held.Until().Sub(held.Start)
	renewedAt := began
	due := time.Now().Add(t.capByAllowance(longestHoldTime))
	outOfTime := t.realTimeLimit(2 * longestHoldTime)
	for range longestHoldRenewals {
		c.advanceTo(renewedAt.Add(validity * 3 / 4))
		until := renewedAt.Add(validity)
		renewedAt = c.now()
		age := renewedAt.Sub(began).Round(time.Second)
		_, rivalErr := t.tryAcquire(t.peer, t.newLease(longTTL))
		held.Start = time.Now()
		err := t.tryRenew(t.b, held)
		switch {
		case !c.now().Before(until):
			t.notChecked("the answers came too late to judge a term of " + held.TTL.String())
		case rivalErr == nil || backend.IsDefinite(err):
			t.provenFatalf("%v after the grant of a lease that was always renewed in time, another owner's Acquire: %v, and the holder's Renew: %v; want ErrHeld and nil. "+
				"Check whether the store removes holds or records by their age", age, rivalErr, err)
		case err != nil || !errors.Is(rivalErr, backend.ErrHeld):
			t.Fatalf("%v after a grant, another owner's Acquire: %v, and the holder's Renew: %v; want ErrHeld and nil", age, rivalErr, err)
		}
		t.markAllReleased()
		t.releaseAtEnd(held)
		if age > lastAge || outOfTime() || !t.virtual && time.Now().After(due) {
			break
		}
	}
	t.mustRelease(t.b, held)
}

func longestIdle(t *trial) {
	c := fastClock(t)
	last := wantHigherTokenWhenFree(t, t.b, 0)
	c.advanceTo(c.now().Add(backend.MaxPark + backend.MaxTTL))
	wantHigherTokenWhenFree(t, t.peer, last)
}
