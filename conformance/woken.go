package conformance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// polls is what a Waiter is that no Release wakes.
const polls = "a Waiter that only polls: a Release wakes nobody, and who waits has the key %v later. " +
	"If the Release sends a notification, it does not arrive where Wait listens"

// quick is how long a hand-over may take for which several were woken, one after the other.
const quick = 10 * time.Millisecond

// waitWoken measures how long after a Release began who waits has the key, and beside
// it what a call takes. On a machine that stalls some of three rounds is quick.
func waitWoken(t *trial) {
	for range 3 {
		hands, call := t.handOvers()
		if median := hands[len(hands)/2]; t.handOver == 0 || median < t.handOver {
			t.handOver = max(median, 1) // in a bubble it takes no time
		}
		if hands[len(hands)-2] < 10*call+quick { // a poll is just in time now and then
			return
		}
	}
	why := fmt.Sprintf(polls, t.handOver.Round(10*time.Microsecond))
	if t.h.Wakes {
		t.Fatalf("%s", why)
	}
	t.notChecked(why)
}

// handOvers are some hand-overs, the quickest first, and what a call took meanwhile. The
// Releases come at random, or one that polls might do so at the right moment each time.
func (t *trial) handOvers() (hands []time.Duration, call time.Duration) {
	t.Helper()
	var calls []time.Duration
	for range 7 {
		held := t.acquire(t.b, t.lease(long))
		w := t.queue(t.peer, long, 0)
		began := time.Now()
		t.refused(t.b)
		calls = append(calls, time.Since(began))
		time.Sleep(rand.N(100 * time.Millisecond))
		began = time.Now()
		t.release(t.b, held)
		got := t.served(w, waitLimit)
		hands = append(hands, time.Since(began))
		t.release(t.peer, got)
	}
	slices.Sort(hands)
	slices.Sort(calls)
	return hands, calls[len(calls)/2]
}
