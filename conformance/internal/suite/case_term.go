package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var termChecks = []check{
	{"term/lasts", 2, "A lease lasts to the end of its validity, though nobody renews it.", expiry, termLasts},
	{"term/ends", 10, "A lease that nobody renews or releases ends by itself at the end of its term, however often others ask for it.", expiry, termEnds},
	{"term/shortest", 2, "The shortest valid term is granted, and ends.", expiry, termShortest},
	{"term/again", 10, "A key whose lease ran out can be held again, by the same client too.", expiry, termAgain},
	{"term/default", 2, "A lease with the default term of a session lasts to the end of its validity, whichever call began that term.", expiry | lengthy, termDefault},
}

// termLasts begins terms at two points of a second, and one of them has a fraction, since a store
// may round times or durations to whole seconds.
func termLasts(t *trial) {
	for _, c := range []struct {
		begin   time.Duration
		percent time.Duration
	}{{lateInSecond, 100}, {lateInSecond - time.Second/2, 145}} {
		t.terms.timed(func(term time.Duration) string {
			sleepUntilFraction(c.begin)
			held, ok := t.terms.acquireShort(t.b, t.lease((term * c.percent / 100).Truncate(time.Millisecond)))
			if !ok {
				return stalled
			}
			return t.terms.lockedUntil(held.Until(), term)
		})
	}
}

func termEnds(t *trial) {
	t.terms.withShortLease(func(_ backend.Lease, term time.Duration) string {
		t.terms.ends(term)
		return judged
	})
}

func termShortest(t *trial) {
	// On a busy machine so short a term may be over before the answer comes,
	// which is reported as an error: the outcome is unknown, the input valid.
	_, err := t.b.Acquire(t.ctx, t.lease(backend.MinTTL))
	if err != nil && !t.unknown(err) {
		t.Errorf("Acquire for %v: %v, want a grant", backend.MinTTL, err)
	}
	time.Sleep(t.short + t.late) // the store may know no term below Harness.Term
	t.free()
}

func termAgain(t *trial) {
	t.terms.withLapsedLease(func(backend.Lease) string {
		next, ok := t.terms.next(t.b)
		if !ok {
			return late
		}
		t.holds(next)
		t.release(t.b, next)
		return judged
	})
}

// defaultTerm is the default of mutex.Options.TTL.
const defaultTerm = 10 * time.Second

func termDefault(t *trial) {
	term := max(defaultTerm, (80 * t.h.pace.call).Truncate(time.Second)) // so that a slow store can answer in time
	t.seen.Term = keepsPromises(t, localClock{t}, beginTerms(t, term))
}
