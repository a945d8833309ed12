package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// Sections can have one lease in turn, without a request to the server (Dice, Marathe, Shavit, "Lock
// Cohorting", PPoPP 2012). Each still needs a token of its own, so the keeper reserves a range of them.

// handOver leaves the lease at the gate for another goroutine: for the first that waits, or for one that
// comes within Policy.Linger. It reports whether it did so.
func (k *Keeper) handOver(s *Section, now clock.Moment) bool {
	if !k.mayHandOver(now) {
		return false
	}
	turnLeft := k.turnLeft(now)
	spareValidity := k.term.validFor(now) - k.policy.minValidity(k.term)
	linger := min(k.policy.Linger, turnLeft, spareValidity)
	wouldLinger := k.policy.Linger > 0 && !s.provisional

	answer := s.seat.Offer(Offer{
		Lease:       k,
		Policy:      k.policy,
		Now:         now.At,
		TurnIsOver:  turnLeft <= 0,
		WouldLinger: wouldLinger,
		MayLinger:   wouldLinger && linger > 0,
	})
	if answer == Declined {
		return false
	}
	k.enter(idle)
	k.section = nil
	k.handedOver = true
	if answer == Lingers {
		k.lingerEnd = now.At + linger
		k.schedule(now)
	}
	return true
}

// mayHandOver reports whether the lease is good enough for another section.
func (k *Keeper) mayHandOver(now clock.Moment) bool {
	switch {
	case k.policy.HandOver < 0, k.policy.MinHold > 0, k.policy.Reader:
		return false
	case k.calling: // the next holder's calls would overlap this one
		return false
	case k.described: // Inspect would name this holder for the next one too
		return false
	}
	return k.policy.WorthHolding(k.term, now)
}

// turnLeft returns the rest of Policy.HandOver, after which other processes get their turn.
func (k *Keeper) turnLeft(now clock.Moment) time.Duration {
	return k.policy.HandOver - (now.At - k.granted)
}

// ReserveTokens gets the idle lease a range of unused tokens, by an Acquire with a larger floor. It reports
// whether that succeeded. The lease gains no validity from it.
func (k *Keeper) ReserveTokens(ctx context.Context) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state != idle {
		return false
	}
	want := k.term.Lease
	want.Token += 16 << min(2*k.raises, 8) // four times as many each time, up to 4096
	var got backend.Lease
	err := k.call(ctx, ctx, opLock, nil, func(ctx context.Context) (err error) {
		got, err = k.pool.cfg.Backend.Acquire(ctx, want)
		return err
	})
	if err != nil || got.Token < want.Token {
		return false
	}
	k.raises++

	// If the key was lost, the call has acquired it anew, and lower tokens may be another holder's. That
	// can happen within the old validity, if somebody deleted the key by hand.
	lowestSafe := cmp.Or(got.First, got.Token)
	k.nextToken = max(k.nextToken, lowestSafe)
	k.term.Lease.Token = got.Token
	return true
}
