package suite

import "github.com/distmutex/distmutex/backend"

// A store may end a lease early because of a limit of its own, such as a largest lease or a table
// whose rows expire. Short terms don't show that.
var longestChecks = []check{
	{"longest/term", 2, "A lease with the backend's largest term lasts to the end of its validity, whichever call began that term.", expiry | skipping, longestTerm},
	{"longest/park", 2, "A key that is parked for MaxPark stays locked that long, so no record expires before.", parking | expiry | skipping, longestPark},
	{"longest/idle", 5, "Tokens rise although a key was not used for longer than MaxPark.", fencing | skipping, longestIdle},
}

func longestTerm(t *trial) {
	c := fastClock(t)
	t.seen.Term = keepsPromises(t, c, beginTerms(t, backend.MaxTTL))
}

func longestPark(t *trial) {
	c := fastClock(t)
	held := t.acquire(t.b, t.lease(long))
	until, ok := t.parks.park(held, held.Until(), backend.MaxPark)
	if !ok {
		t.notChecked(stalled)
	}
	t.seen.Park = keepsPromises(t, c, []promise{{"Park", t.key, backend.MaxPark, until}})
}

func longestIdle(t *trial) {
	c := fastClock(t)
	last := soonRising(t, t.b, 0)
	c.advanceTo(c.now().Add(backend.MaxPark + backend.MaxTTL))
	soonRising(t, t.peer, last)
}
