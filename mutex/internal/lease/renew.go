package lease

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/internal/repair"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// noPark asks newRenewal for an ordinary renewal.
const noPark time.Duration = 0

// startRenewal has the renewal that is due made in the background.
func (k *Keeper) startRenewal(now clock.Moment) {
	k.renewAt = 0
	repeatsPark := k.state == minHolding && k.parkedUntil(now) >= k.section.minHoldEnd
	if repeatsPark {
		k.pool.repairs.Start(func() { k.renew() })
	} else {
		k.pool.Requests.Go(limit.Renewal, k.renew)
	}
}

// renew makes the renewal that the timer has asked for, if it is still needed.
func (k *Keeper) renew() (confirmed bool) {
	k.mu.Lock()
	_ = k.awaitTurn(context.Background())
	s := k.section
	defer k.unlockAndReport(s)
	if k.renewAt != 0 {
		return false // a caller has extended the lease meanwhile, and planned the next renewal
	}
	now := k.now()
	switch {
	case k.state == held && s.lasts(now):
		_, err := k.extend(context.Background(), s.background(), k.newRenewal(noPark)) // it acts on a failure itself
		return err == nil
	case k.state == minHolding:
		k.renewMinHold(now)
		return k.renewErr == nil
	}
	return false
}

// demand is a renewal for which callers of Renew wait.
type demand struct {
	done chan struct{} // closed when err is set
	err  error
}

// Renew waits for a renewal that begins after the call. After an error that is no loss, the section goes on.
//
// The keeper makes it in the background, once for all callers. If their deadlines could end it, a series of
// impatient calls would leave no room for a renewal that succeeds.
func (s *Section) Renew(ctx context.Context) error {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	err := k.withResends(ctx, func() error {
		if err := s.checkLasts("renew"); err != nil {
			return err
		}
		return k.awaitRenewal(ctx)
	})
	return cmp.Or(s.checkLasts("renew"), err)
}

// awaitRenewal joins the demand that has not begun yet, or makes one.
func (k *Keeper) awaitRenewal(ctx context.Context) (err error) {
	if err := ctx.Err(); err != nil {
		return fail.WithKey("renew", k.key, err)
	}
	if k.demand == nil {
		k.demand = &demand{done: make(chan struct{})}
		k.pool.Requests.Go(limit.Renewal, k.renewOnDemand)
	}
	d := k.demand
	k.withoutLock(func() {
		select {
		case <-d.done:
			err = d.err
		case <-ctx.Done():
			err = fail.Unanswered(ctx, "renew", k.key, ctx.Err())
		}
	})
	return err
}

// renewOnDemand makes the renewal that Renew has asked for.
func (k *Keeper) renewOnDemand() (confirmed bool) {
	k.mu.Lock()
	_ = k.awaitTurn(context.Background())
	s := k.section
	defer k.unlockAndReport(s)
	d := k.demand
	k.demand = nil
	defer close(d.done)
	if k.state != held || !s.lasts(k.now()) {
		return false // each caller finds that its section has ended
	}
	r := k.newRenewal(noPark)
	r.unplanned = true
	d.err = fail.WithKey("renew", k.key, fail.ErrUnknown) // if the backend does not return
	_, d.err = k.extend(context.Background(), s.background(), r)
	return d.err == nil
}

// checkLasts returns an error if the section has ended, as it may have during any wait.
func (s *Section) checkLasts(verb string) error {
	k := s.keeper
	if s.lasts(k.now()) {
		return nil
	}
	return cmp.Or(s.lossError(), fail.WithKey(verb, k.key, k.pool.cfg.Errors.NotLocked))
}

// extend makes one attempt to keep the key locked, and plans the next one. It is the only way to renew or
// park a lease, and no call may be in progress.
//
// Without r.park it renews the lease for the policy's TTL. Otherwise it parks the lease for that long, or
// renews it for as much of that time as the backend allows. After a success, the key is certain to stay
// locked before until.
func (k *Keeper) extend(ctx, bound context.Context, r renewal) (until time.Time, err error) {
	before := k.need()
	start := r.term.Start

	send := func(ctx context.Context) error { return k.pool.sendRenew(ctx, &r) }
	if r.park > 0 {
		by := k.description()
		// MinHold needs no park while the process lives, so an ordinary term can bridge the time to the
		// next try. A renewal for all of MinHold would make a Revoke wait for as long.
		termWouldHelp := k.lockedUntil(start) < min(before.minHoldEnd, start.At+k.policy.TTL)
		bridge := k.state == minHolding && termWouldHelp
		send = func(ctx context.Context) error { return k.pool.sendPark(ctx, &r, by, bridge) }
	}

	// Half of the time is left for further attempts.
	timeout := min(k.timeLeft(before, start)/2, k.policy.TTL)
	bound, cancel := context.WithTimeout(bound, max(timeout, 1))
	defer cancel()
	k.cancelRenewal = cancel

	defer func() { // also if the backend panics
		k.cancelRenewal = nil
		k.recordSent(r, k.elapsed())
		// If the state has changed meanwhile, as by Unlock, nobody relies on this renewal any more. Its
		// outcome is dropped, even ErrLost. A release or a park that follows gets its own answer. If the
		// term covers MinHold, no park follows, and such a loss goes unreported.
		if k.state == before.state {
			k.applyRenewal(r)
		}
	}()
	r.err = k.call(ctx, bound, opRenew, k.section, send)
	return r.term.Lease.Start.Add(validityOf(r.gained())), r.err
}

// newRenewal returns an attempt that counts from now, before anything is sent.
func (k *Keeper) newRenewal(park time.Duration) renewal {
	r := renewal{term: k.term, err: fail.ErrUnknown}
	r.term.Lease.TTL = k.policy.TTL
	r.term.Lease.Start = time.Now()
	r.term.Start = k.pool.cfg.Clock.Moment(r.term.Lease.Start)
	if park > 0 {
		park = min(max(park, backend.MinTTL), backend.MaxPark)
		r.park = (park + time.Millisecond - 1).Truncate(time.Millisecond) // rounded up
	}
	return r
}

// applyRenewal does what afterRenewal decides.
func (k *Keeper) applyRenewal(r renewal) {
	now := k.now()
	if k.state == held && !k.section.lasts(now) {
		return // the answer came after validity had ended, and a lost section stays lost
	}
	if r.err == nil {
		k.pool.cfg.Renewed()
		k.warnIfUnparked(r)
	}

	var next verdict
	k.standing, next = afterRenewal(k.standing, k.need(), r, now)
	switch next {
	case setTimer:
		k.schedule(now)
	case loseSection:
		k.lose(now.At, taken, r.err)
	case letGo:
		k.enter(done)
	}
}

// sendRenew calls Renew, and notes the outcome in r. The keeper's mutex is not locked.
func (p *Pool) sendRenew(ctx context.Context, r *renewal) error {
	err := p.cfg.Backend.Renew(ctx, r.term.Lease)
	r.renewed = err == nil
	if !backend.Unsent(err) {
		r.longest = max(r.longest, r.term.Lease.TTL)
	}
	return err
}

// sendPark is sendRenew for Park. It falls back on Renew if the backend can't park, or if the park fails
// and bridge is set.
func (p *Pool) sendPark(ctx context.Context, r *renewal, by backend.Holder, bridge bool) error {
	var asked repair.Request
	parkCtx := asked.Context(bypass.WithReport(ctx, p.cfg.Report))
	err := p.cfg.Stack.Park(parkCtx, r.term.Lease, r.park, by)
	if errors.Is(err, errors.ErrUnsupported) {
		r.term.Lease.TTL = min(r.park, p.cfg.MaxTTL)
		return p.sendRenew(ctx, r)
	}
	r.parked = err == nil
	r.repeatAfter = asked.After()
	r.releaseOnTime = asked.Release()
	if !backend.Unsent(err) {
		r.longest = r.park
	}
	if bridge && !answered(err) && ctx.Err() == nil {
		_ = p.sendRenew(ctx, r) // the attempt has failed either way, so the park is tried again
	}
	return err
}
