package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var releaseChecks = []check{
	{"release/frees", 10, "A key is free once it was released.", 0, releaseFrees},
	{"release/repeat", 4, "A Release repeated within the term, as after a lost reply, is nil.", 0, releaseRepeat},
	{"release/spares-next", 3, "A Release repeated after another got the key is ErrLost and takes nothing from it.", 0, releaseSparesNext},
	{"release/foreign", 3, "A Release by anybody but the holder takes nothing from it.", 0, releaseForeign},
	{"release/after-expiry", 4, "A Release after the end of the term is ErrLost.", expiry, releaseAfterExpiry},
	{"release/after-renewal", 4, "A Release repeated within the term that a Renew began is nil.", expiry, releaseAfterRenewal},
	{"release/taken", 3, "A Release of a lease that ran out, of a key that another holds, is ErrLost and takes nothing from it.", expiry, releaseTaken},
	{"release/never-granted", 10, "A lease that was never granted may be released: nothing comes of it, and nobody is harmed.", 0, releaseNeverGranted},
}

func releaseFrees(t *trial) {
	for _, b := range []backend.Backend{t.b, t.peer} {
		t.wantReleaseFrees(b, t.acquire(b, t.lease(long)))
	}
}

func releaseRepeat(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	for range 3 {
		// Nobody else asks for the key, so a request that the backend has sent again excuses no ErrLost.
		if err := t.settleRelease(t.b, held, t.b.Release(t.ctx, held)); err != nil {
			t.Fatalf("Release by the holder: %v, want nil", err)
		}
	}
	t.free()
}

func releaseSparesNext(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	t.release(t.b, held)
	next := t.acquire(t.b, t.lease(long)) // through the same client
	t.lostRelease("repeated after another got the key", t.b, held)
	t.lostRelease("repeated after another got the key", t.peer, held)
	t.holds(next)
	t.release(t.b, next)
}

func releaseForeign(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	other := t.lease(long)
	other.Token = max(held.Token, 1)
	t.lostRelease("by another than the holder", t.b, other)
	t.lostRelease("by another than the holder", t.peer, other)
	if hidesLosses(t, other.Token) {
		t.Errorf("Release by another than the holder: each ErrLost says SentAgain, so Unlock would never report a loss; want a plain ErrLost if the first request is answered")
	}
	t.holds(held)
	t.release(t.b, held)
}

// hidesLosses reports whether every Release of a key that another holds says that it may have freed
// the key. A slow answer can make a backend repeat some of them.
func hidesLosses(t *trial, token backend.Token) bool {
	for range 10 {
		other := t.lease(long)
		other.Token = token
		if !mayHaveFreed(t.b.Release(t.ctx, other)) {
			return false
		}
	}
	return true
}

func releaseAfterExpiry(t *trial) {
	t.terms.withLapsedLease(func(held backend.Lease) string {
		missed := judged
		if !t.unfenced { // without a token nil is right as well
			missed = t.terms.gone("Release", func() error { return t.b.Release(t.ctx, held) })
		}
		t.free()
		return missed
	})
}

func releaseAfterRenewal(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) string {
		sleepUntil(held.Start.Add(term / 2))
		first := held
		if !t.terms.renewInTime(&held) {
			return stalled
		}
		sleepUntil(first.Start.Add(term * 12 / 10)) // after the first term, within the second
		for range 2 {
			err := t.tryRelease(t.b, held)
			if !time.Now().Before(held.Until()) {
				return stalled
			}
			if err != nil {
				t.Fatalf("Release %v before the end of validity: %v, want nil", time.Until(held.Until()), err)
			}
		}
		return judged
	})
}

func releaseTaken(t *trial) {
	t.terms.withLapsedLease(func(held backend.Lease) string {
		next, ok := t.terms.next(t.peer)
		if !ok {
			return late
		}
		t.lostRelease("while another holds", t.b, held)
		t.refused(t.b)
		t.renew(t.peer, next)
		t.release(t.peer, next)
		return judged
	})
}

func releaseNeverGranted(t *trial) {
	t.undo(t.b, t.lease(long)) // of a key that is free
	t.free()

	held := t.acquire(t.b, t.lease(long))
	t.undo(t.peer, t.lease(long))
	t.holds(held)
	t.release(t.b, held)

	// The reply to the grant was lost, so the caller knows of no token.
	want := t.lease(long)
	t.acquire(t.b, want)
	t.undo(t.b, want)
	t.undo(t.b, want)
	t.free()
}
