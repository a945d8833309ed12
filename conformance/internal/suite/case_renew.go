package suite

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var renewChecks = []check{
	{"renew/extends", lawValidity, "Renew starts the term anew.", needExpiry, renewExtends},
	{"renew/longer", lawValidity, "A Renew for longer than the term before grants all of it, or fails and loses nothing.", needExpiry, renewLonger},
	{"renew/ends", lawNoOrphans, "A lease ends one term after its last Renew, however many there were.", needExpiry, renewEnds},
	{"renew/repeat", lawRepetition, "The holder's Renew succeeds, also if it is sent twice, as after a lost reply.", needNothing, renewRepeat},
	{"renew/keeps-token", lawTokens, "Renew does not move the token of the lease.", needTokens, renewKeepsToken},
	{"renew/asserts-token", lawTokens, "Grants after a Renew are above the token that it asserted.", needTokens, renewAssertsToken},
	{"renew/foreign", lawOwnership, "Renew by anybody but the holder is ErrLost and changes nothing.", needNothing, renewForeign},
	{"renew/after-release", lawOwnership, "Renew of a lease that was released is ErrLost and never creates it again.", needNothing, renewAfterRelease},
	{"renew/after-expiry", lawOwnership, "Renew of a lease that ran out is ErrLost and never creates it again.", needExpiry, renewAfterExpiry},
	{"renew/after-another", lawOwnership, "Renew of a lease that ran out is ErrLost while another holds the key, and after another has held it.", needExpiry, renewAfterAnother},
}

func renewExtends(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		for range 4 {
			sleepUntil(held.Start.Add(term / 2))
			t.terms.renewInTime(&held)
		}
		sleepUntil(held.Start.Add(term * 8 / 10))
		t.terms.wantRefusedBefore(held.Until())
	})
}

func renewLonger(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		longer := held
		longer.TTL, longer.Start = t.longTTL, time.Now()
		err := t.tryRenew(t.b, longer)
		t.terms.requireBefore(held.Until())
		if errors.Is(err, backend.ErrLost) {
			t.provenFatalf("Renew %v before the end of validity: %v", time.Until(held.Until()), err)
		}
		if err != nil {
			t.terms.wantRefusedBefore(held.Until())
			return
		}
		sleepUntil(latestTermEnd(time.Now(), term))
		t.wantErrHeld(t.peer)
		t.mustRelease(t.b, longer)
	})
}

func renewEnds(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		// Renew many times, so that a backend that adds up the TTLs expires far too late.
		for range 5 + (promptCallLimit+t.h.Late)/term {
			t.terms.renewInTime(&held)
		}
		t.terms.wantExpiry(term)
	})
}

func renewRepeat(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	for range 3 {
		t.mustRenew(t.b, held)
	}
	t.wantReleaseFrees(t.b, held)
}

func renewKeepsToken(t *trial) {
	want := t.newLease(longTTL)
	held := t.mustAcquire(t.b, want)
	for range 3 {
		t.mustRenew(t.b, held)
		t.wantSameToken(want, held)
	}
	t.mustRelease(t.b, held)
}

func renewAssertsToken(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	// Imitate a quorum's lease, whose token was agreed with other nodes.
	held.Token += 1000
	t.mustRenew(t.b, held)
	t.mustRelease(t.b, held)
	if next := t.mustAcquire(t.peer, t.newLease(longTTL)); next.Token <= held.Token {
		t.provenFatalf("token %d after a Renew with %d, want a larger one", next.Token, held.Token)
	}
}

func renewForeign(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	other := t.leaseWithToken(held.Token)
	t.wantErrLost("Renew by another than the holder", func() error { return t.b.Renew(t.ctx, other) })
	t.wantErrLost("Renew by another than the holder", func() error { return t.peer.Renew(t.ctx, other) })
	t.wantHeldThenRelease(t.b, held)
	t.wantErrLost("Renew of a lease that never was", func() error { return t.peer.Renew(t.ctx, other) })
	t.wantKeyFree()
}

func renewAfterRelease(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.mustRenew(t.b, held)
	t.mustRelease(t.b, held)
	t.wantErrLost("Renew after Release", func() error { return t.b.Renew(t.ctx, held) })
	t.wantKeyFree()
}

func renewAfterExpiry(t *trial) {
	t.terms.withLapsedLease(func(held backend.Lease) {
		held.TTL = t.longTTL
		t.terms.wantExpired("Renew", func() error { return t.b.Renew(t.ctx, held) })
		t.wantKeyFree()
	})
}

func renewAfterAnother(t *trial) {
	t.terms.withLapsedLease(func(held backend.Lease) {
		held.TTL = t.longTTL
		next := t.terms.acquireLapsed(t.peer)
		t.wantErrLost("Renew while another holds", func() error { return t.b.Renew(t.ctx, held) })
		t.mustRenew(t.peer, next)
		t.mustRelease(t.peer, next)
		t.wantErrLost("Renew after another held", func() error { return t.b.Renew(t.ctx, held) })
		t.wantKeyFree()
	})
}
