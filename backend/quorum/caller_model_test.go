package quorum_test

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// modelOwner makes the random calls of one owner, and tracks what that owner knows about its lease.
type modelOwner struct {
	*sequenceRun
	q           *quorum.Backend
	lastAcquire backend.Lease

	// outcomeUnknown is set if lastAcquire has failed. The owner must then repeat it or release.
	outcomeUnknown bool

	lease      backend.Lease
	validUntil time.Time
	hold       *observedHold // nil if the owner holds nothing
}

func (s *sequenceRun) runOwner(q *quorum.Backend, owner string) {
	want := backend.Lease{Key: "k", Owner: owner, TTL: s.ttl, Start: time.Now()}
	l := &modelOwner{sequenceRun: s, q: q, lastAcquire: want, lease: want}
	if s.randInt(4) == 0 {
		l.wait()
	}
	for range s.randInt(12) {
		if !time.Now().Before(l.validUntil) {
			l.endHold()
		}
		switch n := s.randInt(20); {
		case n < 10:
			l.acquire()
		case n < 14 && l.hold != nil && !l.outcomeUnknown:
			l.renew()
		case n == 14:
			time.Sleep(s.ttl)
		case n == 15 && s.randInt(4) == 0:
			l.endHold()
			s.abandoned.Store(owner, true) // the owner dies without releasing
			return
		default:
			time.Sleep(s.randDuration(20 * ms))
		}
	}
	l.endHold()
	for range 1 + s.randInt(3) {
		_ = l.callWithDeadline("release", func(ctx context.Context) error { return q.Release(ctx, l.lease) })
		time.Sleep(s.randDuration(10 * ms))
	}
}

// callWithDeadline calls f with a random deadline, and fails the test if f does not return by then.
func (l *modelOwner) callWithDeadline(verb string, f func(ctx context.Context) error) error {
	longest := []time.Duration{3 * ms, 30 * ms, 300 * ms, 3 * time.Second}[l.randInt(4)]
	ctx, cancel := context.WithTimeout(context.Background(), l.randDuration(longest))
	defer cancel()
	end, _ := ctx.Deadline()
	err := f(ctx)
	if late := time.Since(end); late > 2*ms || late > 0 && err == nil {
		l.t.Errorf("seed %d: %s returned %v after its context ended: %v", l.seed, verb, late, err)
	}
	return err
}

func (l *modelOwner) wait() {
	_ = l.callWithDeadline("wait", func(ctx context.Context) error {
		hint, err := l.q.Wait(ctx, l.lastAcquire)
		l.lastAcquire.Ticket = hint.Ticket
		return err
	})
	l.lastAcquire.Start = time.Now()
	l.lease = l.lastAcquire
}

// acquire repeats the last Acquire, or asks for the current lease again, possibly with a larger
// token.
func (l *modelOwner) acquire() {
	if l.hold != nil && !l.outcomeUnknown && l.randInt(3) > 0 {
		l.lastAcquire = l.lease
		l.lastAcquire.Token += backend.Token(16 * l.randInt(2))
	}
	begun, got := time.Now(), backend.Lease{}
	err := l.callWithDeadline("acquire", func(ctx context.Context) (err error) {
		got, err = l.q.Acquire(ctx, l.lastAcquire)
		return err
	})
	now := time.Now()
	valid := l.hold != nil && now.Before(l.validUntil)
	l.outcomeUnknown = err != nil
	switch {
	case errors.Is(err, backend.ErrHeld):
		if valid && !l.serverLostData {
			l.t.Errorf("seed %d: %s was refused while its hold is valid: %v", l.seed, l.lastAcquire.Owner, err)
		}
		l.endHold()
		time.Sleep(l.randDuration(100 * ms))
	case err == nil:
		if valid && l.lastAcquire.Token <= l.hold.token && got.Token != l.hold.token {
			l.t.Errorf("seed %d: %s has token %d, then %d", l.seed, l.lastAcquire.Owner, l.hold.token, got.Token)
		}
		if !valid || got.Token != l.hold.token {
			l.endHold()
			l.hold = &observedHold{askedAt: begun, grantedAt: now, token: got.Token, owner: got.Owner}
		}
		l.lease = got
		if got.Until().After(l.validUntil) {
			l.validUntil = got.Until()
		}
	}
}

func (l *modelOwner) renew() {
	next := l.lease
	next.TTL, next.Start = l.ttl, time.Now()
	err := l.callWithDeadline("renew", func(ctx context.Context) error { return l.q.Renew(ctx, next) })
	switch {
	case !time.Now().Before(l.validUntil):
	case err == nil:
		l.lease, l.validUntil = next, next.Until()
	case errors.Is(err, backend.ErrLost) && !l.serverLostData:
		l.t.Errorf("seed %d: %s was lost while its hold is valid: %v", l.seed, next.Owner, err)
	}
}

// endHold ends the current hold and appends it to l.holds. The recorded end is now or validUntil,
// whichever is earlier.
func (l *modelOwner) endHold() {
	if l.hold == nil {
		return
	}
	l.hold.endedAt = earlierOf(time.Now(), l.validUntil)
	if l.hold.grantedAt.Before(l.hold.endedAt) {
		l.mu.Lock()
		l.holds = append(l.holds, *l.hold)
		l.mu.Unlock()
	}
	l.hold = nil
}
