package suite

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var parkChecks = []check{
	{"park/lasts", lawValidity, "A parked key stays locked for the given time without renewals, and then goes to the next owner with a larger token.", needParker | needExpiry, parkLasts},
	{"park/longest", lawValidity, "A backend's largest term does not bound a park.", needParker | needExpiry, parkLongest},
	{"park/never-shortens", lawRepetition, "Park shortens neither the term nor an earlier park.", needParker | needExpiry, parkNeverShortens},
	{"park/repeat", lawRepetition, "A repeated Park counts its time anew.", needParker | needExpiry, parkRepeat},
	{"park/renew", lawValidity, "The owner of a parked key can renew and acquire it, and that does not shorten the park.", needParker | needExpiry, parkRenew},
	{"park/foreign", lawOwnership, "A Park by anybody but the holder is ErrLost and changes nothing.", needParker | needExpiry, parkForeign},
	{"park/release", lawNoOrphans, "Release frees a parked key, even after the holder's term, and the next holder gets an ordinary term.", needParker | needExpiry, parkRelease},
	{"park/transfer", lawNoOrphans, "A Transfer of a parked key ends the park, even after the holder's term, and grants an ordinary term.", needParker | needTransferrer | needExpiry, parkTransfer},
	{"park/revoke", lawNoOrphans, "Revoke ends a park, even after the holder's term.", needParker | needRevoker | needTokens | needExpiry, parkRevoke},
	{"park/revoke-term", lawExclusion, "A parked key that is revoked stays locked for the rest of its holder's latest term.", needParker | needRevoker | needTokens | needExpiry, parkRevokeTerm},
	{"park/inspect", lawOwnership, "Inspect reports a park, its rest, its token and its holder for as long as it lasts.", needParker | needInspector | needExpiry, parkInspect},
	{"park/waiter", lawWaking, "A waiter gets a parked key soon after the park was ended early.", needParker | needWaiter, parkWaiter},
	{"park/input", lawInput, "Park refuses an invalid time and changes nothing then, and it returns the error of a context that has ended.", needParker | needExpiry, parkInput},
}

func parkLasts(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		until := t.parks.mustPark(held, held.Until(), 3*term+t.h.Late.Truncate(time.Millisecond))
		t.terms.wantLockedUntil(until, term)
		t.wantLaterToken(t.terms.wantExpiry(term).Token, held.Token)
		t.wantErrLost("Renew after the park", func() error { return t.b.Renew(t.ctx, held) })
	})
}

func parkLongest(t *trial) {
	t.parks.afterTerm(backend.MaxPark, func(held backend.Lease, _ time.Duration) {
		if needInspector.met(t) {
			if seen := t.operator.inspect(); seen.Left < backend.MaxPark-time.Hour {
				t.Errorf("Inspect after a Park for %v: %v are left", backend.MaxPark, seen.Left)
			}
		}
		if t.terms.skipAhead(time.Minute) {
			t.wantErrHeld(t.peer)
		}
		t.mustRelease(t.b, held)
	})
}

func parkNeverShortens(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.parks.mustPark(held, held.Until(), backend.MinTTL)
	t.terms.sleepPastExpiry(5 * backend.MinTTL)
	t.wantErrHeld(t.peer)
	t.mustRelease(t.b, held)

	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		until := t.parks.mustPark(held, held.Until(), longPark)
		t.parks.mustPark(held, until, backend.MinTTL)
		t.parks.wantLockedAfter(term)
		t.mustRelease(t.b, held)
	})
}

func parkRepeat(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		until := t.parks.mustPark(held, held.Until(), 3*term)
		sleepUntil(until.Add(-3 * term / 2))
		until = t.parks.mustPark(held, until, 3*term)
		t.terms.wantLockedUntil(until, term)
	})
}

// termRestarts are the calls that start the term of a holder anew.
var termRestarts = []leaseCall{
	{verb: "Renew", send: func(t *trial, held backend.Lease) (backend.Lease, error) { return held, t.tryRenew(t.b, held) }},
	{verb: "Acquire", send: func(t *trial, held backend.Lease) (backend.Lease, error) { return t.tryAcquire(t.b, held) }},
}

func parkRenew(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) {
		for _, r := range termRestarts {
			t.parks.mustRestartTerm(r, held)
			t.parks.wantLockedAfter(term)
		}
		t.mustRelease(t.b, held)
	})
}

func parkForeign(t *trial) {
	refuses := func(when string, b backend.Backend, l backend.Lease) {
		t.Helper()
		t.releaseAtEnd(l)
		t.wantError("Park "+when, errorOf(t.parks.tryPark(b, l, longPark)), backend.ErrLost)
	}
	released := t.mustAcquire(t.b, t.newLease(longTTL))
	t.mustRelease(t.b, released)
	refuses("after Release", t.b, released)
	t.wantKeyFree()

	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		refuses("by another than the holder", t.peer, t.leaseWithToken(held.Token))
		t.terms.wantExpiry(term)
		refuses("after the end of the term", t.b, held)
		t.wantKeyFree()
	})
}

func parkRelease(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) {
		t.wantReleaseFrees(t.b, held)
		t.terms.acquireShort(t.newLease(term))
		t.terms.wantExpiry(term)
	})
}

func parkTransfer(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) {
		to := t.newLease(term)
		next, err := tryTransfer(t, held, to)
		t.terms.wantTermBegun("Transfer of a parked key", to, err)
		t.wantLaterToken(next.Token, held.Token)
		t.terms.requireHalfLeft(to)
		t.wantError("Park by the previous holder", errorOf(t.parks.tryPark(t.b, held, longPark)), backend.ErrLost)
		t.terms.wantRefusedBefore(next.Until())
		t.terms.wantExpiry(term)
	})
}

func parkRevoke(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) {
		if left := t.parks.mustRevoke(held); left > term+t.h.Late+promptCallLimit {
			t.Fatalf("Revoke of a parked key whose holder's term is over: %v left, want nothing", left)
		}
		t.wantError("Park after a Revoke", errorOf(t.parks.tryPark(t.b, held, longPark)), backend.ErrLost)
		t.terms.wantExpiry(term)
	})
}

func parkRevokeTerm(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		t.parks.mustPark(held, held.Until(), longPark)
		t.operator.revokeWithinTerm(held, term)
	})
	for _, r := range termRestarts {
		t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) {
			held = t.parks.mustRestartTerm(r, held)
			t.operator.revokeWithinTerm(held, term)
		})
	}
}

func parkInspect(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, _ time.Duration) {
		reports := func(when string) {
			t.Helper()
			if seen := t.operator.inspect(); !isParked(seen, held) {
				t.Fatalf("Inspect %s: %+v by %+v, want it parked for about %v with token %d by %+v", when, seen, seen.Holder, longPark, held.Token, parkingHolder)
			}
		}
		reports("after the holder's term")
		if t.terms.skipAhead(backend.DescribedFor + time.Minute) {
			reports("after DescribedFor")
		}
		t.mustRelease(t.b, held)
		next := t.mustAcquireWhenFree(t.peer)
		if seen := t.operator.inspect(); seen.Parked || seen.Holder != nil {
			t.Errorf("Inspect of the next holder: %+v, want neither the park nor its holder", seen)
		}
		t.mustRelease(t.peer, next)
	})
}

func parkWaiter(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.parks.mustPark(held, held.Until(), longPark)
	t.mustRelease(t.peer, t.waiters.handOver(held, t.peer, longTTL, 0))

	if !(needRevoker | needTokens | needExpiry).met(t) {
		return
	}
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		t.parks.mustPark(held, held.Until(), longPark)
		w := t.waiters.enqueue(t.b, longTTL, 0)
		t.parks.mustRevoke(held)
		t.mustRelease(t.b, t.waiters.wantServed(w, term+t.h.Late+wakeUpTimeout))
	})
}

func parkInput(t *trial) {
	p, _ := backend.As[backend.Parker](unrecorded(t.b)) // bypass backend.Stack's own input checks
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		for _, d := range []time.Duration{0, -time.Hour, time.Hour + time.Microsecond, backend.MaxPark + time.Millisecond} {
			if err := p.Park(t.ctx, held, d, parkingHolder); !errors.As(err, new(*backend.InvalidError)) {
				t.Errorf("Park for %v: %v, want an *InvalidError", d, err)
			}
		}
		t.terms.wantExpiry(term)
	})
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	for want, ctx := range endedContexts(t) {
		if err := p.Park(ctx, held, longPark, parkingHolder); !errors.Is(err, want) || errors.Is(err, backend.ErrLost) {
			t.provenFatalf("Park with a context that has ended: %v, want %v and not ErrLost", err, want)
		}
	}
	t.wantHeldThenRelease(t.b, held)
}
