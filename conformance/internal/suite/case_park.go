package suite

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var parkChecks = []check{
	{"park/lasts", 2, "A parked key stays locked for the given time without renewals, and then goes to the next owner with a larger token.", parking | expiry, parkLasts},
	{"park/longest", 2, "A backend's largest term does not bound a park.", parking | expiry, parkLongest},
	{"park/never-shortens", 4, "Park shortens neither the term nor an earlier park.", parking | expiry, parkNeverShortens},
	{"park/repeat", 4, "A repeated Park counts its time anew.", parking | expiry, parkRepeat},
	{"park/renew", 2, "The owner of a parked key can renew and acquire it, and that does not shorten the park.", parking | expiry, parkRenew},
	{"park/foreign", 3, "A Park by anybody but the holder is ErrLost and changes nothing.", parking | expiry, parkForeign},
	{"park/release", 10, "Release frees a parked key, even after the holder's term, and the next holder gets an ordinary term.", parking | expiry, parkRelease},
	{"park/transfer", 10, "A Transfer of a parked key ends the park, even after the holder's term, and grants an ordinary term.", parking | transferring | expiry, parkTransfer},
	{"park/revoke", 10, "Revoke ends a park, even after the holder's term.", parking | revoking | fencing | expiry, parkRevoke},
	{"park/revoke-term", 1, "A parked key that is revoked stays locked for the rest of its holder's latest term.", parking | revoking | fencing | expiry, parkRevokeTerm},
	{"park/inspect", 3, "Inspect reports a park, its rest, its token and its holder for as long as it lasts.", parking | inspecting | expiry, parkInspect},
	{"park/waiter", 13, "A waiter gets a parked key soon after the park was ended early.", parking | waiting, parkWaiter},
	{"park/input", 15, "Park refuses an invalid time and changes nothing then, and it returns the error of a context that has ended.", parking | expiry, parkInput},
}

func parkLasts(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		held, until, ok := t.parks.parked(term, 3*term+t.late.Truncate(time.Millisecond))
		if !ok || t.terms.lockedUntil(until, term) != judged {
			return stalled
		}
		t.wantLaterToken(t.terms.ends(term).Token, held.Token)
		t.lost("Renew after the park", func() error { return t.b.Renew(t.ctx, held) })
		return judged
	})
}

func parkLongest(t *trial) {
	t.parks.afterTerm(backend.MaxPark, func(held backend.Lease, _ time.Duration) string {
		if inspects(t) {
			if seen := t.operator.inspect(); seen.Left < backend.MaxPark-time.Hour {
				t.Errorf("Inspect after a Park for %v: %v are left", backend.MaxPark, seen.Left)
			}
		}
		if t.terms.skipAhead(time.Minute) {
			t.refused(t.peer)
		}
		t.release(t.b, held)
		return judged
	})
}

func parkNeverShortens(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	if _, ok := t.parks.park(held, held.Until(), backend.MinTTL); ok {
		t.terms.letPass(5 * backend.MinTTL)
		t.refused(t.peer)
		t.release(t.b, held)
	}
	t.terms.timed(func(term time.Duration) string {
		held, until, ok := t.parks.parked(term, longPark)
		if !ok {
			return stalled
		}
		t.parks.park(held, until, backend.MinTTL)
		t.parks.outlasts(term)
		t.release(t.b, held)
		return judged
	})
}

func parkRepeat(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		held, until, ok := t.parks.parked(term, 3*term)
		if !ok {
			return stalled
		}
		sleepUntil(until.Add(-3 * term / 2))
		if until, ok = t.parks.park(held, until, 3*term); !ok {
			return stalled
		}
		return t.terms.lockedUntil(until, term)
	})
}

var restarts = []restart{
	{"Renew", func(t *trial, held backend.Lease) (backend.Lease, error) {
		held.Start = time.Now()
		return held, t.persist(func() error { return t.b.Renew(t.ctx, held) })
	}},
	{"Acquire", func(t *trial, held backend.Lease) (backend.Lease, error) {
		held.Start = time.Now()
		return t.tryAcquire(t.b, held)
	}},
}

func parkRenew(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) string {
		for _, r := range restarts {
			if _, ok := t.parks.restarted(r, held); !ok {
				return stalled
			}
			t.parks.outlasts(term)
		}
		t.release(t.b, held)
		return judged
	})
}

func parkForeign(t *trial) {
	refuses := func(when string, b backend.Backend, l backend.Lease) {
		t.Helper()
		t.note(l)
		if _, err := t.parks.try(b, l, longPark); !errors.Is(err, backend.ErrLost) {
			t.Fatalf("Park %s: %v, want ErrLost", when, err)
		}
	}
	released := t.acquire(t.b, t.lease(long))
	t.release(t.b, released)
	refuses("after Release", t.b, released)
	t.free()

	t.terms.withShortLease(func(held backend.Lease, term time.Duration) string {
		other := t.lease(long)
		other.Token = held.Token
		refuses("by another than the holder", t.peer, other)
		t.terms.ends(term)
		refuses("after the end of the term", t.b, held)
		t.free()
		return judged
	})
}

func parkRelease(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) string {
		t.wantReleaseFrees(t.b, held)
		if _, ok := t.terms.acquireShort(t.b, t.lease(term)); !ok {
			return stalled
		}
		t.terms.ends(term)
		return judged
	})
}

func parkTransfer(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) string {
		to := t.lease(term)
		next, err := transfer(t, held, to)
		switch {
		case time.Since(to.Start) > term/2:
			return stalled
		case err != nil:
			t.Fatalf("Transfer of a parked key: %v, want a grant", err)
		}
		t.wantLaterToken(next.Token, held.Token)
		if _, err := t.parks.try(t.b, held, longPark); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Park by the previous holder: %v, want ErrLost", err)
		}
		missed := t.terms.refusedUntil(next.Until())
		t.terms.ends(term)
		return missed
	})
}

func parkRevoke(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) string {
		if left, err := t.operator.revoke(held.Token); err != nil || left > term+t.late+soon {
			t.Fatalf("Revoke of a parked key whose holder's term is over: %v left, %v; want nothing left, and nil", left, err)
		}
		if _, err := t.parks.try(t.b, held, longPark); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Park after a Revoke: %v, want ErrLost", err)
		}
		t.terms.ends(term)
		return judged
	})
}

func parkRevokeTerm(t *trial) {
	t.terms.timed(func(term time.Duration) string {
		held, _, ok := t.parks.parked(term, longPark)
		if !ok {
			return stalled
		}
		return t.operator.revokeWithinTerm(held, term)
	})
	for _, r := range restarts {
		t.parks.afterTerm(longPark, func(held backend.Lease, term time.Duration) string {
			held, ok := t.parks.restarted(r, held)
			if !ok {
				return stalled
			}
			return t.operator.revokeWithinTerm(held, term)
		})
	}
}

func parkInspect(t *trial) {
	t.parks.afterTerm(longPark, func(held backend.Lease, _ time.Duration) string {
		reports := func(when string) {
			t.Helper()
			if seen := t.operator.inspect(); !isParked(seen, held) {
				t.Fatalf("Inspect %s: %+v by %+v, want it parked for about %v with token %d by %+v", when, seen, seen.Holder, longPark, held.Token, parker)
			}
		}
		reports("after the holder's term")
		if t.terms.skipAhead(backend.DescribedFor + time.Minute) {
			reports("after DescribedFor")
		}
		t.release(t.b, held)
		next := t.soonAcquired(t.peer)
		if seen := t.operator.inspect(); seen.Parked || seen.Holder != nil {
			t.Errorf("Inspect of the next holder: %+v, want neither the park nor its holder", seen)
		}
		t.release(t.peer, next)
		return judged
	})
}

func parkWaiter(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	t.parks.park(held, held.Until(), longPark)
	w := t.waiters.queue(t.peer, long, 0)
	t.release(t.b, held)
	t.release(t.peer, t.waiters.served(w, waitLimit))

	if !(revoking | fencing | expiry).met(t) {
		return
	}
	t.terms.timed(func(term time.Duration) string {
		held, _, ok := t.parks.parked(term, longPark)
		if !ok {
			return stalled
		}
		w := t.waiters.queue(t.b, long, 0)
		if _, err := t.operator.revoke(held.Token); err != nil {
			t.Fatalf("Revoke of a parked key: %v, want nil", err)
		}
		t.release(t.b, t.waiters.served(w, term+t.late+waitLimit))
		return judged
	})
}

func parkInput(t *trial) {
	p, _ := backend.As[backend.Parker](raw(t.b)) // a backend.Stack would refuse the times itself
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) string {
		for _, d := range []time.Duration{0, -time.Hour, time.Hour + time.Microsecond, backend.MaxPark + time.Millisecond} {
			if err := p.Park(t.ctx, held, d, parker); !errors.As(err, new(*backend.InvalidError)) {
				t.Errorf("Park for %v: %v, want an *InvalidError", d, err)
			}
		}
		t.terms.ends(term)
		return judged
	})
	held := t.acquire(t.b, t.lease(long))
	for want, ctx := range deadContexts(t) {
		if err := p.Park(ctx, held, longPark, parker); !errors.Is(err, want) || errors.Is(err, backend.ErrLost) {
			t.Errorf("Park with a context that has ended: %v, want %v and not ErrLost", err, want)
		}
	}
	t.holds(held)
	t.release(t.b, held)
}
