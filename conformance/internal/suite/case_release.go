package suite

import (
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var releaseChecks = []check{
	{"release/frees", lawNoOrphans, "A key is free once it was released.", needNothing, releaseFrees},
	{"release/repeat", lawRepetition, "A Release repeated within the term, as after a lost reply, is nil.", needNothing, releaseRepeat},
	{"release/spares-next", lawOwnership, "A Release repeated after another got the key is ErrLost and takes nothing from it.", needNothing, releaseSparesNext},
	{"release/foreign", lawOwnership, "A Release by anybody but the holder takes nothing from it.", needNothing, releaseForeign},
	{"release/after-expiry", lawRepetition, "A Release after the end of the term is ErrLost.", needExpiry, releaseAfterExpiry},
	{"release/after-renewal", lawRepetition, "A Release repeated within the term that a Renew began is nil.", needExpiry, releaseAfterRenewal},
	{"release/taken", lawOwnership, "A Release of a lease that ran out, of a key that another holds, is ErrLost and takes nothing from it.", needExpiry, releaseTaken},
	{"release/never-granted", lawNoOrphans, "A lease that was never granted may be released: nothing comes of it, and nobody is harmed.", needNothing, releaseNeverGranted},
}

func releaseFrees(t *trial) {
	for _, b := range []backend.Backend{t.b, t.peer} {
		t.wantReleaseFrees(b, t.mustAcquire(b, t.newLease(longTTL)))
	}
}

func releaseRepeat(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	for range 3 {
		// No other owner wants the key, so ErrLost is wrong even if the backend resends the
		// request.
		t.wantNil("Release by the holder", t.retryReleaseIfUnknown(t.b, held, t.b.Release(t.ctx, held)))
	}
	t.wantKeyFree()
}

func releaseSparesNext(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.mustRelease(t.b, held)
	next := t.mustAcquire(t.b, t.newLease(longTTL)) // through the same client
	t.wantReleaseLost("repeated after another got the key", t.b, held)
	t.wantReleaseLost("repeated after another got the key", t.peer, held)
	t.wantHeldThenRelease(t.b, next)
}

func releaseForeign(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	other := t.leaseWithToken(max(held.Token, 1))
	t.wantReleaseLost("by another than the holder", t.b, other)
	t.wantReleaseLost("by another than the holder", t.peer, other)
	if hidesLosses(t, other.Token) {
		t.timingFatalf("Release by another than the holder: each ErrLost says SentAgain, so Unlock would never report a loss; want a plain ErrLost if the first request is answered")
	}
	t.wantHeldThenRelease(t.b, held)
}

// hidesLosses reports whether the backend marks every ErrLost of Release as SentAgain, so that
// Unlock never reports a loss. It tries ten times, since a slow reply may cause a real retry.
func hidesLosses(t *trial, token backend.Token) bool {
	for range 10 {
		if !mayHaveFreed(t.b.Release(t.ctx, t.leaseWithToken(token))) {
			return false
		}
	}
	return true
}

func releaseAfterExpiry(t *trial) {
	t.terms.withLapsedLease(func(held backend.Lease) {
		if !t.h.Unfenced { // without tokens, Release may return nil instead of ErrLost
			t.terms.wantExpired("Release", func() error { return t.b.Release(t.ctx, held) })
		}
		t.wantKeyFree()
	})
}

func releaseAfterRenewal(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		sleepUntil(held.Start.Add(term / 2))
		first := held
		t.terms.renewInTime(&held)
		sleepUntil(first.Start.Add(term * 12 / 10)) // after the first term, within the second
		for range 2 {
			err := t.tryRelease(t.b, held)
			t.terms.requireBefore(held.Until())
			t.wantNil(fmt.Sprintf("Release %v before the end of validity", time.Until(held.Until())), err)
		}
	})
}

func releaseTaken(t *trial) {
	t.terms.withLapsedLease(func(held backend.Lease) {
		next := t.terms.acquireLapsed(t.peer)
		t.wantReleaseLost("while another holds", t.b, held)
		t.wantHeldThenRelease(t.peer, next)
	})
}

func releaseNeverGranted(t *trial) {
	t.undo(t.b, t.newLease(longTTL)) // the key is free here
	t.wantKeyFree()

	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.undo(t.peer, t.newLease(longTTL))
	t.wantHeldThenRelease(t.b, held)

	// Pretend that the grant's reply was lost: release want, which has no token.
	want := t.newLease(longTTL)
	t.mustAcquire(t.b, want)
	t.undo(t.b, want)
	t.undo(t.b, want)
	t.wantKeyFree()
}
