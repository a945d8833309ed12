package suite

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var termChecks = []check{
	{"term/lasts", lawValidity, "A lease lasts to the end of its validity, though nobody renews it.", needExpiry, termLasts},
	{"term/ends", lawNoOrphans, "A lease that its holder abandons ends by itself at the end of its term, however often others try to acquire or release its key.", needExpiry, termEnds},
	{"term/shortest", lawValidity, "The shortest valid term is granted, and ends.", needExpiry, termShortest},
	{"term/again", lawNoOrphans, "A key whose lease ran out can be held again, by the same client too.", needExpiry, termAgain},
	{"term/default", lawValidity, "A lease with the default term of a session lasts to the end of its validity, whichever call began that term.", needExpiry | runInBackground, termDefault},
}

// termLasts checks that leases don't expire early. It varies their start within a second and their
// TTL, since a store may round times or durations to whole seconds.
func termLasts(t *trial) {
	for _, c := range []struct {
		begin   time.Duration
		percent time.Duration
	}{{lateInSecond, 100}, {lateInSecond - time.Second/2, 145}} {
		t.terms.runTimed(func(term time.Duration) {
			sleepUntilFraction(c.begin)
			held := t.terms.acquireShort(t.newLease((term * c.percent / 100).Truncate(time.Millisecond)))
			t.terms.wantLockedUntil(held.Until(), term)
		})
	}
}

func termEnds(t *trial) {
	key := t.key
	t.terms.withShortLease(func(_ backend.Lease, term time.Duration) {
		t.terms.wantExpiry(term)
	})
	judgeHistory(t)

	t.cancel()
	t.startTimeout() // a late store may need most of the time-out for each expiry
	t.key = key + ":strangers"
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		wantExpiryDespiteReleases(t, held, term)
	})
}

// wantExpiryDespiteReleases checks that held expires while other owners keep calling Release.
func wantExpiryDespiteReleases(t *trial, held backend.Lease, term time.Duration) {
	t.Helper()
	limit := wakeUpTimeout + t.h.Late
	for deadline := time.Now().Add(term + limit); ; time.Sleep(term / 4) {
		want := t.newLease(longTTL)
		got, err := t.tryAcquire(t.peer, want)
		switch {
		case err == nil:
			t.mustRelease(t.peer, got)
			return
		case !errors.Is(err, backend.ErrHeld):
			t.Fatalf("Acquire: %v, want a grant or ErrHeld", err)
		case want.Start.After(deadline):
			t.timingFatalf("while other owners call Release, a term of %v still goes on %v after its end. "+
				"A Release by anybody but the holder must not move the lease's expiry, even to keep a mark", term, limit)
		}
		for _, token := range []backend.Token{0, held.Token} {
			_ = t.peer.Release(t.ctx, t.leaseWithToken(token)) // the release/… cases judge the answer
		}
	}
}

func termShortest(t *trial) {
	// On a busy machine, such a short lease may expire before the reply arrives. So accept an error
	// with an unknown outcome, but no rejection of the TTL.
	_, err := t.b.Acquire(t.ctx, t.newLease(backend.MinTTL))
	if err != nil && !t.isOutcomeUnknown(err) {
		t.Errorf("Acquire for %v: %v, want a grant", backend.MinTTL, err)
	}
	time.Sleep(t.shortTTL + t.h.Late) // the store may round the TTL up to Harness.Term
	t.wantKeyFree()
}

func termAgain(t *trial) {
	t.terms.withLapsedLease(func(backend.Lease) {
		next := t.terms.acquireLapsed(t.b)
		t.wantHeldThenRelease(t.b, next)
	})
}

// defaultTerm is the default of mutex.Options.TTL.
const defaultTerm = 10 * time.Second

func termDefault(t *trial) {
	// Choose a term within which even a slow store can answer.
	term := max(defaultTerm, (80 * t.h.pace.callTime).Truncate(time.Second))
	t.seen.Term = wantPromisesKept(t, localClock{t}, beginTerms(t, term))
}
