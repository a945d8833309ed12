package mutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/mask"
	"github.com/distmutex/distmutex/internal/repair"
	"github.com/distmutex/distmutex/internal/sleep"
)

// keeper owns one lease from its grant to its end. Only the keeper calls the backend for that
// lease: extend is the one way to renew it, and release the one way to give it up.
//
// A Hold is a caller's view of one critical section under the lease. Goroutines of a session can
// have one lease in turn, each with a Hold and a token of its own (Dice, Marathe, Shavit, "Lock
// Cohorting", PPoPP 2012).
//
// The file has the states, then the requests that change them, then the timer, and then the calls
// of the backend. A method that does not lock mu itself expects it locked.
type keeper struct {
	s          *Session
	key        string
	afterClose bool // it was made after Close began, so Close does not know it

	mu      sync.Mutex // guards the holds of the lease too
	state   leaseState
	opts    *settings // of the latest hold
	hold    *Hold     // the latest hold; nil while the lease is idle
	term    term
	parkEnd clock.Moment // when the last confirmed park ends

	// lastEnd is the latest end of any term or park that was asked for, with or without an answer.
	// Only a release frees the key before then.
	lastEnd time.Duration

	granted   time.Duration // when the grant came; Options.HandOver counts from it
	nextToken backend.Token // the first token that no hold has had; zero if the backend has no tokens
	raises    int           // the number of token reservations

	timer      *time.Timer
	timerAt    time.Duration // when it fires, by the session's clock; this and the next three are zero if not planned
	renewAt    time.Duration
	describeAt time.Duration
	lingerEnd  time.Duration

	calling       bool               // a call of the backend is in progress
	returned      chan struct{}      // closed when that call returns; made by the first waiter
	cancelRenewal context.CancelFunc // ends that call if it is a renewal
	releaseSent   bool               // a Release may have arrived, so the next one repeats it
	unawaited     bool               // its Unlock has not waited for the release, so Options.Report learns of a failure
	described     bool               // the backend may know who the holder is

	draws    int     // random times drawn so far
	failures int     // renewals that failed in a row
	renewErr error   // the last of those failures
	fault    fault   // what Options.Report was told about MinHold
	reports  []error // for Options.Report, when mu is unlocked

	lostReaders []*Hold // of its cohort, for the observer likewise
}

// leaseState says who is responsible for a lease.
type leaseState uint8

const (
	idle           leaseState = iota // no hold has it: a Lock is about to take it, or it waits at the gate
	held                             // a hold has it, and it is renewed
	releasePending                   // its hold has ended, and Unlock or Close has to release it
	unconfirmed                      // the release of an Unlock got no answer; Unlock or Close may repeat it
	minHolding                       // its hold has ended, and MinHold keeps the key locked
	discarded                        // the session releases it in the background
	done                             // it is released, lost or exported, or left to end on the server
)

// successors lists the states that may follow each state.
var successors = [...][]leaseState{
	idle:           {held, releasePending, discarded, done},
	held:           {idle, releasePending, minHolding, done},
	releasePending: {unconfirmed, minHolding, discarded, done},
	unconfirmed:    {releasePending, discarded, done},
	minHolding:     {releasePending, discarded, done},
	discarded:      {done},
	done:           {},
}

// newKeeper takes charge of a lease that was granted, or may have been.
func (s *Session) newKeeper(t term, opts *settings) *keeper {
	k := &keeper{s: s, key: t.lease.Key, opts: opts, term: t, nextToken: t.lease.Token, granted: s.clock.Elapsed()}
	k.lastEnd = k.granted + t.lease.TTL
	s.keepersMu.Lock()
	defer s.keepersMu.Unlock()
	s.keepers[k], s.longestTTL, k.afterClose = struct{}{}, max(s.longestTTL, opts.TTL), s.closed()
	return k
}

// untrack takes k from the keepers that Close knows.
func (k *keeper) untrack() {
	k.s.keepersMu.Lock()
	defer k.s.keepersMu.Unlock()
	delete(k.s.keepers, k)
}

// enter changes the state, and drops what was planned in the last one.
func (k *keeper) enter(next leaseState) {
	if next == k.state {
		return
	}
	if !slices.Contains(successors[k.state], next) {
		panic(fmt.Sprintf("mutex: a lease in state %d cannot enter state %d", k.state, next))
	}
	k.state, k.renewAt, k.describeAt, k.lingerEnd = next, 0, 0, 0
	if k.cancelRenewal != nil {
		k.cancelRenewal()
	}
	if next == idle || next == held {
		return // the timer keeps running: setting it for each hold took half the time of a hand-over
	}
	if k.timerAt != 0 {
		k.timerAt = 0
		k.timer.Stop()
	}
	if next == done {
		k.untrack()
		k.s.async.remove(k)
	}
}

// errNoToken says that an idle lease has no unused token: see reserveTokens.
var errNoToken = errors.New("no token is left")

// begin starts a hold on the idle lease. MaxHold counts from the given time, or from now if that
// is nil.
func (k *keeper) begin(r *request, g *gate, from *clock.Moment) (*Hold, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.s.clock.Now()
	h := &Hold{k: k, gate: g, token: k.nextToken, since: now.At, maxHoldEnd: unbounded, provisional: true}
	if r.kind != provisionalHold {
		h.setLimits(now.At, cmp.Or(from, &now).At, r.opts)
	}
	switch {
	case k.state != idle:
		return nil, ErrClosed // only Close takes an idle lease from a Lock
	case min(k.term.validUntil(now), h.maxHoldEnd)-now.At <= lossMargin:
		return nil, errLate
	case k.nextToken > k.term.lease.Token:
		return nil, errNoToken
	case !k.s.gates.register(h, r.kind):
		return nil, ErrClosed
	}
	if k.nextToken > 0 {
		k.nextToken++
	}
	k.s.leaps.count(1)
	k.enter(held)
	k.hold, k.opts = h, r.opts
	k.planRenewal(now)
	k.planDescription(now)
	k.schedule(now)
	return h, nil
}

// deliver makes a provisional hold the caller's: MaxHold and MinHold count from now.
func (k *keeper) deliver(h *Hold) {
	k.mu.Lock()
	defer k.unlockAndReport(h)
	if now := k.s.clock.Now(); k.lasts(h, now) {
		h.setLimits(now.At, now.At, k.opts)
		k.schedule(now)
	}
}

// lasts reports whether h still has the lock, and ends h if its time is over. The timer does that
// too, but it fires late after the machine was suspended.
func (k *keeper) lasts(h *Hold, now clock.Moment) bool {
	if h.over {
		return false
	}
	if h.cohort != nil {
		return h.cohort.lasts(h, now)
	}
	end := k.holdEnd(now)
	switch {
	case now.At < end-lossMargin:
		return true
	case end == h.maxHoldEnd:
		k.lose(min(now.At, end), MaxHold, nil)
	default:
		k.lose(min(now.At, end), Expired, k.renewErr)
	}
	return false
}

// holdEnd returns when the current hold ends unless the lease is renewed.
func (k *keeper) holdEnd(now clock.Moment) time.Duration {
	return min(k.term.validUntil(now), k.hold.maxHoldEnd)
}

// lose ends the current hold as lost. The lease is not released before Unlock or Close, since the
// holder may still be at work.
func (k *keeper) lose(at time.Duration, why Reason, cause error) {
	k.hold.setLost(why, cause)
	k.hold.end(at)
	k.s.gates.noteOverdue(k.hold)
	if why == Taken {
		k.enter(done)
	} else {
		k.enter(releasePending)
	}
}

// loseTogether ends h because another lock of the same Holds was lost.
func (k *keeper) loseTogether(h *Hold, cause error) {
	k.mu.Lock()
	defer k.unlockAndReport(h)
	if now := k.s.clock.Now(); k.lasts(h, now) {
		k.lose(now.At, Together, cause)
	}
}

// unlock ends h, and then hands the lease over, keeps it for MinHold or releases it. If ctx has
// ended, it still waits for the backend until unlockTimeout has passed since begun.
func (k *keeper) unlock(ctx context.Context, h *Hold, begun time.Time) (err error) {
	k.mu.Lock()
	h.busy++ // the observer learns of the end when it is clear whether the lock was lost
	defer func() {
		h.busy--
		k.unlockAndReport(h)
	}()
	now := k.s.clock.Now()
	first := k.lasts(h, now)
	if first {
		h.end(now.At)
		k.afterHold(h, now)
	}
	if k.hold != h {
		return nil // the lease was handed over
	}
	defer func() { k.s.gates.open(h, err != nil && k.state == unconfirmed) }() // also if the backend panics
	if h.err != nil {
		if k.state == releasePending {
			k.discard(ctx)
		}
		return h.err
	}
	if h.provisional {
		k.giveBack(ctx, now)
		return nil
	}
	if first && k.releasesAsync(ctx) {
		return nil
	}

	left := k.term.validUntil(now) - now.At
	if left <= 0 {
		left = unlockTimeout // a repeated Unlock
	}
	bound, stop := withUnlockTimeout(ctx, begun, k.s.clock.Time(now.At+left))
	defer bound.Cancel(nil)
	defer stop()
	switch {
	case k.state == releasePending || k.state == unconfirmed:
		err = k.releaseAndWait(ctx, bound)
	case k.state == minHolding && first:
		if err = k.keepAndWait(ctx, bound); !errors.Is(err, ErrLost) {
			k.reportMinHold(err) // the timer goes on trying
			err = nil
		}
	case k.state == minHolding && h.busy > 1:
		_ = k.awaitTurn(bound) // for the result of the first Unlock
	}
	if errors.Is(err, ErrLost) {
		h.setLost(Taken, err)
	}
	return cmp.Or(h.lostError(), err)
}

// releasesAsync leaves the release to the session if Options.AsyncUnlock applies, and reports whether
// it did so.
func (k *keeper) releasesAsync(ctx context.Context) bool {
	if k.unawaited = k.opts.MinHold == 0 && k.s.async.add(k); k.unawaited {
		k.discard(ctx)
	}
	return k.state == discarded
}

// afterHold decides what becomes of the lease when its holder has unlocked it.
func (k *keeper) afterHold(h *Hold, now clock.Moment) {
	switch {
	case now.At < h.minHoldEnd:
		k.enter(minHolding)
	case !k.handOver(h, now):
		k.enter(releasePending)
	}
}

// handOver leaves the lease at the gate for another goroutine of the session: for the first that
// waits, or for one that comes within Options.Linger. It reports whether it did so.
func (k *keeper) handOver(h *Hold, now clock.Moment) bool {
	switch {
	case k.opts.HandOver < 0, k.opts.MinHold > 0:
		return false
	case k.calling: // the next holder's calls would overlap this one
		return false
	case k.described: // Inspect would name this holder for the next one too
		return false
	case !k.opts.worthHolding(k.term, now):
		return false
	}
	left := k.opts.HandOver - (now.At - k.granted)
	linger := min(k.opts.Linger, left, k.term.validUntil(now)-now.At-k.opts.minValidity(k.term))
	if h.provisional {
		linger = 0
	}
	taken, waiting := k.s.gates.offer(h, now.At, left > 0, linger > 0)
	if !taken {
		return false
	}
	k.enter(idle)
	k.hold = nil
	if !waiting {
		k.lingerEnd = now.At + linger
		k.schedule(now)
	}
	return true
}

// suits reports whether a lock with these options may take the idle lease over. A renewal for a
// shorter term would cut the lease short, and MinHold needs a lease of its own.
func (k *keeper) suits(opts *settings) bool { return opts.TTL == k.opts.TTL && opts.MinHold == 0 }

// giveBack releases the lease of a provisional hold. Nobody will repeat that, so it goes on in the
// background if it is not confirmed when ctx ends.
func (k *keeper) giveBack(ctx context.Context, now clock.Moment) {
	if k.state == releasePending && ctx.Err() == nil {
		bound, cancel := context.WithTimeout(ctx, k.term.validUntil(now)-now.At)
		defer cancel()
		_ = k.releaseAndWait(ctx, bound)
	}
	if k.state == releasePending || k.state == unconfirmed {
		k.discard(ctx)
	}
}

// export ends h and leaves the key locked for d, for another process. After an error h goes on.
func (k *keeper) export(ctx context.Context, h *Hold, d time.Duration) (l backend.Lease, until time.Time, err error) {
	k.mu.Lock()
	defer k.unlockAndReport(h)
	if err := h.check("export"); err != nil {
		return l, until, err
	}
	err = k.resend(ctx, func() (err error) {
		if err := k.awaitTurn(ctx); err != nil {
			return unanswered("export", k.key, ctx, err)
		}
		if err := h.check("export"); err != nil {
			return err
		}
		until, err = k.extend(ctx, ctx, max(d, k.opts.TTL))
		return err
	})
	if err = cmp.Or(h.check("export"), err); err != nil {
		return l, time.Time{}, err
	}
	h.end(k.s.clock.Elapsed())
	k.s.gates.noteOverdue(h)
	k.enter(done)
	return k.term.lease, until, nil
}

var errStrayPark = errors.New("an Export that failed may keep the key locked for longer than MinHold")

// close ends the lease with its session: it is released, or left locked for the rest of MinHold. If
// that ends within mayWait and the key would stay locked for longer, it returns when to call it again.
func (k *keeper) close(ctx, bound context.Context, mayWait time.Duration) (again time.Time, err error) {
	k.loseByClose()
	k.mu.Lock()
	defer k.unlockAndReport(k.hold)
	switch k.state {
	case minHolding:
		err = k.keepAndWait(ctx, bound)
		switch end := k.hold.minHoldEnd; {
		case errors.Is(err, ErrLost):
			k.reportMinHold(err)
		case err != nil, k.state != minHolding, !k.outlastsMinHold():
		case end-k.s.clock.Elapsed() < mayWait:
			return k.s.clock.Time(end), nil
		case k.lastEnd > end+k.opts.TTL:
			err = withKey("unlock", k.key, errStrayPark)
		}
		if k.state == minHolding {
			k.enter(done)
		}
	case releasePending, unconfirmed:
		err = k.releaseAndWait(ctx, bound)
		if k.state == done && k.hold != nil {
			k.s.gates.forget(k.hold)
		}
	}
	if errors.Is(err, ErrLost) {
		err = nil
	}
	return again, err
}

// outlastsMinHold reports whether the key may stay locked after MinHold unless it is released. A park
// never shortens a term, since a late copy of it could cut a live one.
func (k *keeper) outlastsMinHold() bool {
	return k.lastEnd > k.hold.minHoldEnd+backend.Drift(k.opts.TTL)
}

// loseByClose ends the hold, so that the holder and the observer learn of it before the release.
func (k *keeper) loseByClose() {
	k.mu.Lock()
	h := k.hold
	defer k.unlockAndReport(h)
	now := k.s.clock.Now()
	if k.state == held && k.lasts(h, now) {
		k.lose(now.At, Closed, nil)
	}
	switch keep := h != nil && now.At < h.minHoldEnd; {
	case k.state == releasePending && keep:
		k.enter(minHolding)
	case k.state == idle, k.state == minHolding && !keep:
		k.enter(releasePending)
	}
}

// releaseLater has the session release a lease that is idle, or whose release is unconfirmed.
func (k *keeper) releaseLater(ctx context.Context, from leaseState) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state == from {
		k.discard(ctx)
	}
}

// discard has the session release the lease in the background, and try until the lease would have
// ended anyway. Once Close has begun, it leaves the lease to Close.
func (k *keeper) discard(ctx context.Context) {
	if !k.s.work.Begin() && !(k.afterClose && k.s.work.Join()) {
		return
	}
	if k.state == unconfirmed && k.hold != nil {
		k.s.gates.forget(k.hold)
	}
	k.enter(discarded)
	k.s.async.add(k)
	deadline := time.Now().Add(max(k.term.lease.TTL, k.lastEnd-k.s.clock.Elapsed()))
	k.s.releases.Start(func() {
		defer k.s.work.End()
		ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
		defer cancel()
		defer context.AfterFunc(k.s.background, cancel)()
		k.releaseUntilAnswered(ctx)
	})
}

// schedule sets the timer for the next thing that is due. A timer that fires too early does no
// harm, so one that is set for an earlier time is left alone.
func (k *keeper) schedule(now clock.Moment) {
	var at time.Duration
	switch k.state {
	case idle:
		at = k.lingerEnd
	case held:
		at = k.holdEnd(now) - lossMargin
	case unconfirmed:
		at = k.term.validUntil(now)
	case minHolding:
		at = min(k.hold.minHoldEnd, k.lockedUntil(now))
	default:
		return
	}
	for _, other := range [...]time.Duration{k.renewAt, k.describeAt} {
		if other != 0 {
			at = min(at, other)
		}
	}
	if k.timerAt != 0 && k.timerAt <= at {
		return
	}
	wait := sleep.Later(at - now.At)
	k.timerAt = now.At + wait
	if k.timer == nil {
		k.timer = time.AfterFunc(wait, k.tick)
	} else {
		k.timer.Reset(wait)
	}
}

// tick does what is due. It never waits for the backend, so a loss is noticed in time.
func (k *keeper) tick() {
	k.mu.Lock()
	h := k.hold
	defer k.unlockAndReport(h)
	k.timerAt = 0
	now := k.s.clock.Now()
	switch k.state {
	case idle:
		if k.lingerEnd == 0 || now.At >= k.lingerEnd {
			if k.lingerEnd != 0 && k.s.gates.endLinger(k) {
				k.discard(context.Background())
			}
			return
		}
	case held:
		k.lasts(h, now)
	case unconfirmed:
		if now.At < k.term.validUntil(now) {
			break
		}
		if k.lastEnd > now.At+k.opts.TTL { // an Export that failed may have parked it
			k.discard(h.background())
		} else { // the key is free by now, or about to be
			k.untrack()
			k.s.gates.forget(h)
		}
		return
	case minHolding:
		if now.At >= h.minHoldEnd {
			k.discard(h.background())
			return
		}
		if now.At >= k.lockedUntil(now) {
			k.enter(done)
			k.reportMinHold(&LostError{Key: k.key, Reason: Expired, Err: k.renewErr})
		}
	}
	if k.describeAt != 0 && now.At >= k.describeAt {
		k.describeAt, k.described = 0, true
		ctx := h.background()
		k.s.descriptions.Start(func() { k.describe(ctx, h) })
	}
	if k.renewAt != 0 && now.At >= k.renewAt {
		k.renewAt = 0
		if k.state == minHolding && k.parkEnd.After(0, now) >= h.minHoldEnd {
			k.s.repairs.Start(k.renew)
		} else {
			k.s.renewals.Start(k.renew)
		}
	}
	k.schedule(now)
}

// renewNow brings the next renewal forward, if one is planned. In any case the hold ends if it has
// expired, as it may have while the machine was suspended.
func (k *keeper) renewNow() {
	k.mu.Lock()
	if k.state == held && k.renewAt != 0 {
		k.renewAt = k.s.clock.Elapsed()
	}
	k.mu.Unlock()
	k.tick()
}

// planRenewal sets the time of the next renewal of a hold: a third of the validity after the term
// began, less up to a tenth, so that processes that began together do not stay together. The time
// lies on a grid that all leases of the session share, so a backend can send several as one.
func (k *keeper) planRenewal(now clock.Moment) {
	valid, every := validityOf(k.term.lease.TTL), k.opts.RenewEvery
	if every < 0 || k.term.validUntil(now) >= k.hold.maxHoldEnd {
		k.renewAt = 0
		return
	}
	if every == 0 || every >= valid {
		every = valid / 3
	}
	step := every / 128
	at := (k.term.start.At + every - k.jitter(every/10-step)).Truncate(step)
	k.renewAt = cmp.Or(at, 1)
}

// planRetry sets the time of the next try after a renewal has failed: soon, then less often, and
// always before half of the remaining time has passed.
func (k *keeper) planRetry(now clock.Moment, left time.Duration) {
	valid := validityOf(k.opts.TTL)
	wait := min(backOff{valid / 64, valid / 8}.limit(k.failures), left/2)
	k.renewAt = now.At + max(wait-k.jitter(wait/2), time.Millisecond)
}

// planDescription sets when a new hold tells the backend who it is. After a hand-over the backend
// knows only the last token of the reserved range, so such a hold tells its own token as soon as
// it is the last one of the lease.
func (k *keeper) planDescription(now clock.Moment) {
	if k.s.anonymous.Load() {
		return
	}
	k.describeAt = now.At + describeAfter
	if k.raises > 0 {
		k.describeAt = now.At + min(max(k.opts.HandOver-(now.At-k.granted), describeHeirAfter), describeAfter)
	}
}

// jitter returns a random time below most. The owner is random, so its first bytes are seed enough.
func (k *keeper) jitter(most time.Duration) time.Duration {
	k.draws++
	return jitter.Of(k.term.lease.Owner[:8], k.draws, most)
}

// lockedUntil returns the earliest time at which the server may free the key.
func (k *keeper) lockedUntil(now clock.Moment) time.Duration {
	if k.parkEnd.At == 0 {
		return k.term.ends(now)
	}
	return max(k.term.ends(now), k.parkEnd.After(0, now))
}

// renew makes the renewal that the timer has asked for.
func (k *keeper) renew() {
	k.mu.Lock()
	_ = k.awaitTurn(context.Background())
	h := k.hold
	defer k.unlockAndReport(h)
	switch now := k.s.clock.Now(); {
	case k.renewAt != 0: // Export or Unlock has extended the lease meanwhile, and planned the next renewal
	case k.state == held && k.lasts(h, now):
		_, _ = k.extend(context.Background(), h.background(), 0)
	case k.state == minHolding && now.At < h.minHoldEnd && (k.parkEnd.At != 0 || k.term.ends(now) < h.minHoldEnd):
		_, err := k.extend(context.Background(), h.background(), h.minHoldEnd-now.At)
		if !k.s.closed() && (k.state == minHolding || k.state == done) {
			k.reportMinHold(err)
		}
	}
}

// keepAndWait makes sure that the key stays locked until MinHold has passed, even if the process
// ends next. A backend that can't park allows that only for its largest term.
func (k *keeper) keepAndWait(ctx, bound context.Context) error {
	k.schedule(k.s.clock.Now())
	return k.resend(bound, func() error {
		err := k.awaitTurn(bound)
		now := k.s.clock.Now()
		switch {
		case k.state != minHolding || k.lockedUntil(now) >= k.hold.minHoldEnd:
			return nil
		case err != nil:
			k.renewAt = now.At // as soon as the call in progress allows
			k.schedule(now)
			return unanswered("renew", k.key, ctx, err)
		}
		_, err = k.extend(ctx, bound, k.hold.minHoldEnd-now.At)
		return err
	})
}

// reportMinHold tells Options.Report when MinHold is in doubt, when it is safe again, and when it
// has ended early. No caller could be given these errors.
func (k *keeper) reportMinHold(err error) {
	switch {
	case errors.Is(err, ErrLost):
		k.reports = append(k.reports, fmt.Errorf("MinHold has ended early, so the job may run again: %w", err))
		return
	case err != nil && k.lockedUntil(k.s.clock.Now()) < k.hold.minHoldEnd:
		err = fmt.Errorf("MinHold is not confirmed, and may end early: %w", err)
	default:
		err = nil
	}
	if news := k.fault.note(err); news != nil {
		k.reports = append(k.reports, news)
	}
}

// topUp renews an idle lease until its term has the given time left. A slow renewal leaves too
// little as well, so it is repeated, but not for ever.
func (k *keeper) topUp(ctx context.Context, least time.Duration) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for range 3 {
		if now := k.s.clock.Now(); k.state != idle || k.term.ends(now)-now.At >= least {
			break
		}
		if _, err := k.extend(ctx, ctx, 0); err != nil {
			return err
		}
	}
	return nil
}

// extend makes one attempt to keep the key locked, and plans the next one. If park is zero, it
// renews the lease for the lock's TTL. Otherwise it parks the lease for that long, or renews it for
// as much of that time as the backend allows. The key is certain to stay locked before until.
//
// No call may be in progress. The attempt ends with bound, and early enough to leave time for
// another one; ctx is the caller's.
func (k *keeper) extend(ctx, bound context.Context, park time.Duration) (until time.Time, err error) {
	t, state := k.term, k.state
	t.lease.Start, t.lease.TTL = time.Now(), k.opts.TTL
	t.start = k.s.clock.Moment(t.lease.Start)
	var by backend.Holder
	if park > 0 {
		park = max((min(park, backend.MaxPark) + time.Millisecond - 1).Truncate(time.Millisecond), backend.MinTTL)
		by = k.description()
	}
	bound, cancel := context.WithTimeout(bound, max(min(k.timeLeft(t.start)/2, k.opts.TTL), 1))
	defer cancel()
	k.cancelRenewal = cancel

	// MinHold needs no park while its session lives, so an ordinary term bridges the time to the next try.
	bridge := state == minHolding && k.lockedUntil(t.start) < min(k.hold.minHoldEnd, t.start.At+t.lease.TTL)
	e := extension{term: t, park: park}
	err = errUnknown // if the backend panics
	defer func() {
		// The server counts from the request's arrival, which may be as late as now. A delay within the
		// drift of its clock makes no difference.
		k.cancelRenewal = nil
		k.lastEnd = max(k.lastEnd, t.start.At+e.longest, k.s.clock.Elapsed()+validityOf(e.longest))
		if k.state == state {
			k.extended(&e, err)
		}
	}()
	err = k.call(ctx, bound, OpRenew, k.hold, func(ctx context.Context) (parkErr error) {
		if park > 0 {
			parkErr = k.s.stack.Park(e.asked.Context(bypass.WithReport(ctx, k.s.opts.Report)), t.lease, park, by)
			if errors.Is(parkErr, errors.ErrUnsupported) {
				parkErr, e.term.lease.TTL = nil, min(park, k.opts.maxTTL)
			} else if e.parked = e.note(park, parkErr); e.parked || !bridge || errors.Is(parkErr, ErrLost) || ctx.Err() != nil {
				return parkErr
			}
		}
		err := k.s.backend.Renew(ctx, e.term.lease)
		e.renewed = e.note(e.term.lease.TTL, err)
		return cmp.Or(parkErr, err)
	})
	return t.lease.Start.Add(validityOf(e.gained())), err
}

// extension is the request and the outcome of one attempt of extend.
type extension struct {
	term            term
	park            time.Duration
	parked, renewed bool
	longest         time.Duration // of the requests that may have arrived
	asked           repair.Request
}

// note takes the outcome of a request for the time d, and reports whether it has succeeded.
func (e *extension) note(d time.Duration, err error) bool {
	if !backend.Unsent(err) {
		e.longest = max(e.longest, d)
	}
	return err == nil
}

// gained returns the time for which a successful attempt keeps the key locked.
func (e *extension) gained() time.Duration {
	if e.parked {
		return e.park
	}
	return e.term.lease.TTL
}

// timeLeft returns the time that remains to renew the lease.
func (k *keeper) timeLeft(now clock.Moment) time.Duration {
	switch k.state {
	case held:
		return k.holdEnd(now) - now.At
	case minHolding:
		return k.lockedUntil(now) - now.At
	}
	return k.opts.TTL // nobody relies on an idle lease yet
}

// extended takes the outcome of extend, and plans the next renewal.
func (k *keeper) extended(e *extension, err error) {
	t, now := e.term, k.s.clock.Now()
	switch {
	case k.state == held && !k.lasts(k.hold, now):
		return
	case errors.Is(err, ErrLost) && k.state == held:
		k.lose(now.At, Taken, err)
		return
	case errors.Is(err, ErrLost) && k.state == minHolding:
		k.enter(done)
		return
	case err != nil && k.state == held && e.park > 0:
		return // an Export that fails must not put off the hold's own renewals
	case err != nil:
		k.failures, k.renewErr = k.failures+1, err
	default:
		k.failures, k.renewErr = 0, nil
		k.s.outage.end() // a release would prove nothing: a backend may answer it without a server
	}
	if k.state == minHolding && err == nil && !e.parked && e.park > k.opts.maxTTL && !k.s.unparked.Swap(true) {
		k.reports = append(k.reports, fmt.Errorf("MinHold ends at most %v after the program does, since the backend or a "+
			"layer over it can't park (%w): keep the program running, or make the layer with backend.NewLayer", k.opts.maxTTL, errors.ErrUnsupported))
	}
	if e.parked {
		k.parkEnd = clock.Moment{At: t.start.At + e.park, Suspended: t.start.Suspended}
	}
	if e.renewed && t.validUntil(now) > k.term.validUntil(now) {
		k.term = t
	}
	switch {
	case k.state == idle:
		return
	case err != nil:
		k.planRetry(now, k.timeLeft(now))
	case k.state == held:
		k.planRenewal(now)
	case e.parked && e.asked.After() > 0:
		k.renewAt = t.start.At + min(e.asked.After(), backend.MaxPark/3)
	case k.lockedUntil(now) < k.hold.minHoldEnd:
		every := validityOf(e.gained()) / 3
		k.renewAt = t.start.At + every - k.jitter(every/10)
	case e.parked && !k.outlastsMinHold() && !e.asked.Release():
		k.enter(done) // the park ends by itself
	default:
		k.renewAt = 0
	}
	k.schedule(now)
}

// reserveTokens gets the idle lease a range of unused tokens, four times as many each time, up to
// 4096. It reports whether that succeeded.
//
// If the key was lost, the same call acquires it anew, and lower tokens may be another holder's.
// That can happen within the old validity, if somebody deleted the key by hand. So got.First is
// the lowest token that is safe to use.
func (k *keeper) reserveTokens(ctx context.Context) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.state != idle {
		return false
	}
	want := k.term.lease
	want.Token += 16 << min(2*k.raises, 8)
	var got backend.Lease
	err := k.call(ctx, ctx, OpLock, nil, func(ctx context.Context) (err error) {
		got, err = k.s.backend.Acquire(ctx, want)
		return err
	})
	if err != nil || got.Token < want.Token {
		return false
	}
	k.raises++
	k.nextToken, k.term.lease.Token = max(k.nextToken, cmp.Or(got.First, got.Token)), got.Token
	return true
}

// releaseIdle makes one attempt to release a lease that has no hold.
func (k *keeper) releaseIdle(ctx context.Context) error {
	k.mu.Lock()
	defer k.unlockAndReport(nil)
	return k.release(ctx, ctx, nil, 0)
}

// releaseAndWait releases the lease for Unlock or Close, which wait for the answer.
func (k *keeper) releaseAndWait(ctx, bound context.Context) error {
	k.enter(releasePending)
	defer func() { // also if the backend panics
		if k.state == releasePending && k.hold != nil && k.hold.err == nil {
			k.enter(unconfirmed)
			k.schedule(k.s.clock.Now())
		}
	}()
	return k.release(ctx, bound, k.hold, maxResends)
}

// releaseUntilAnswered repeats the release of a discarded lease until it is answered or ctx ends.
func (k *keeper) releaseUntilAnswered(ctx context.Context) {
	k.mu.Lock()
	defer k.unlockAndReport(nil)
	defer k.enter(done)
	err := errUnknown
	for n := 1; ctx.Err() == nil && !isInvalid(err); n++ {
		if err = k.release(ctx, ctx, nil, 0); k.state == done {
			return
		}
		limit := releaseBackOff.limit(n)
		pause := limit/2 + k.jitter(limit)
		k.withoutLock(func() { sleep.For(ctx, pause) })
	}
	k.reportAsync(err)
}

// reportAsync tells Options.Report why a release has failed, if its Unlock has not waited for it.
func (k *keeper) reportAsync(err error) {
	if k.unawaited && k.state == discarded && err != nil {
		k.reports = append(k.reports, fmt.Errorf("the release after Unlock has failed: %w", err))
	}
}

// release gives the lease up, after any call in progress. The observer sees it as the release of h,
// which may be nil. If a connection turns out to be dead, it is sent again up to resends times.
func (k *keeper) release(ctx, bound context.Context, h *Hold, resends int) error {
	if err := k.awaitTurn(bound); err != nil {
		return unanswered("unlock", k.key, ctx, err)
	}
	if k.state == done {
		return nil
	}
	t := k.term
	err := k.call(ctx, bound, OpUnlock, h, func(ctx context.Context) error {
		for n := 1; ; n++ {
			sent := time.Now()
			err := k.s.backend.Release(ctx, t.lease)
			if errors.Is(err, ErrLost) && (k.releaseSent || sentAgain(err)) {
				// If the lease would still be valid, only an earlier Release can have freed the key.
				if now := k.s.clock.Now(); now.At < t.validUntil(now) {
					return nil
				}
			}
			if err == nil || errors.Is(err, ErrLost) {
				return err
			}
			k.releaseSent = k.releaseSent || !backend.Unsent(err) // only the call in progress uses it
			if n > resends || !k.s.pauseBeforeResend(ctx, err, n, t.lease.Owner, time.Since(sent)) {
				return err
			}
		}
	})
	if err == nil && h != nil {
		k.s.contention.released(k.key)
	}
	if err == nil || errors.Is(err, ErrLost) {
		k.reportAsync(err)
		k.enter(done)
	}
	return err
}

// resend makes an attempt for a caller who waits for the result, and repeats it once or twice if
// it got no answer.
func (k *keeper) resend(ctx context.Context, attempt func() error) error {
	owner := k.term.lease.Owner
	for n := 1; ; n++ {
		sent := time.Now()
		err := attempt()
		again := false
		if err != nil {
			k.withoutLock(func() { again = k.s.pauseBeforeResend(ctx, err, n, owner, time.Since(sent)) })
		}
		if !again {
			return err
		}
	}
}

// describe tells the backend who has the lock, for Inspect. If it fails, only the description is
// missing. The contract lets Describe overlap other calls, so it delays no renewal and no release.
func (k *keeper) describe(ctx context.Context, h *Hold) {
	if !k.s.work.Begin() {
		return
	}
	defer k.s.work.End()
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	ctx, stop := h.Context(ctx) // Unlock does not wait for the call, but ends it
	defer stop()

	k.mu.Lock()
	defer k.unlockAndReport(h)
	if h.over {
		return
	}
	lease, by := k.term.lease, k.description()
	lease.Token, k.describeAt, k.described = h.token, 0, true
	var err error
	k.withoutLock(func() { err = k.s.stack.Describe(ctx, lease, by) })
	switch now := k.s.clock.Now(); {
	case errors.Is(err, errors.ErrUnsupported):
		k.s.anonymous.Store(true)
		k.described = false
	case !k.lasts(h, now):
	case mayPass(err) || errors.Is(err, context.DeadlineExceeded):
		k.describeAt = now.At + describeTimeout
		k.schedule(now)
	default:
		k.describeAt = now.At + describeEvery
		k.schedule(now)
	}
}

// description describes the latest hold.
func (k *keeper) description() backend.Holder {
	by := process()
	by.Label, by.Since = k.opts.Label, time.Now().Add(k.hold.since-k.s.clock.Elapsed())
	return by
}

// awaitTurn waits until no call is in progress, so that a release never overtakes a renewal.
func (k *keeper) awaitTurn(ctx context.Context) error {
	for k.calling {
		if k.returned == nil {
			k.returned = make(chan struct{})
		}
		returned := k.returned
		k.withoutLock(func() {
			select {
			case <-returned:
			case <-ctx.Done():
			}
		})
		if k.calling && ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// call runs verb with the context bound, as the only call in progress. ctx is the caller's. If the
// observer knows h, which may be nil, it sees the call as an op of h.
func (k *keeper) call(ctx, bound context.Context, op Op, h *Hold, verb func(context.Context) error) (err error) {
	var e Event
	if h != nil {
		e = h.event(op)
	}
	if op == OpRenew && k.state == held {
		now := k.s.clock.Now()
		e.Left, e.Term = k.term.validUntil(now)-now.At, validityOf(k.term.lease.TTL)
	}
	k.calling = true
	k.mu.Unlock()
	defer func() {
		k.mu.Lock()
		k.calling = false
		if k.returned != nil {
			close(k.returned)
			k.returned = nil
		}
	}()
	octx, end := bound, ignore
	if e.Link != nil {
		octx, end = k.s.observe(bound, e)
	}
	err = errUnknown // if the backend panics
	defer func() { end(err) }()
	if err = verb(octx); err != nil && !errors.Is(err, ErrLost) && bound.Err() != nil {
		return unanswered(string(op), k.key, ctx, err)
	}
	return withKey(string(op), k.key, mask.Context(err))
}

// withoutLock runs f while mu is unlocked.
func (k *keeper) withoutLock(f func()) {
	k.mu.Unlock()
	defer k.mu.Lock()
	f()
}

// unlockAndReport unlocks mu. Then it tells the observer if h, which may be nil, has ended, and
// calls Options.Report. Both may take their time.
func (k *keeper) unlockAndReport(h *Hold) {
	reports, readers := k.reports, k.lostReaders
	k.reports, k.lostReaders = nil, nil
	if h != nil && h.over && h.link != nil && h.busy == 0 && !h.reported {
		h.reported = true
		e, err := h.endEvent()
		defer k.s.happened(h.link, e, err)
	}
	k.mu.Unlock()
	for _, reader := range readers {
		k.mu.Lock()
		k.unlockAndReport(reader)
	}
	for _, err := range reports {
		k.s.opts.Report(k.key, err)
	}
}
