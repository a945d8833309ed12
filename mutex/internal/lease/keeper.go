package lease

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/receipt"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Keeper owns one lease from its grant to its end. Its exported methods are for the goroutine that has
// the idle lease, from Pool.Keep or from an Offer. Once a section has begun, the Section is the handle.
type Keeper struct {
	pool *Pool
	key  string

	mu         sync.Mutex // guards the rest, and the sections of the lease
	state      state
	afterClose bool     // it was made after Close began, so Close does not know it
	handedOver bool     // an earlier section has had the lease
	described  bool     // the backend may know who the holder is
	section    *Section // the latest one; nil while the lease is idle
	cohort     *Cohort  // nil unless that section carries readers
	policy     *Policy  // of the latest section
	standing            // the term, and the plan for its renewal (plan.go)
	demand     *demand  // nil unless Renew has asked for a renewal that has not begun

	// Hand-overs (handover.go).
	granted   time.Duration // when the grant came; Policy.HandOver counts from it
	nextToken backend.Token // the first token that no section has had; zero if the backend has no tokens
	raises    int           // the number of token reservations

	// The timer (timer.go). A time is zero if nothing is planned.
	timer      *time.Timer
	timerAt    time.Duration
	describeAt time.Duration
	lingerEnd  time.Duration

	// The call of the backend that is in progress (call.go).
	returned      chan struct{}      // closed when it returns; made by the first goroutine that waits for that
	cancelRenewal context.CancelFunc // ends it if it is a renewal
	calling       bool

	// A Describe may overlap that call (describe.go).
	cancelDescription context.CancelFunc

	// The release (release.go).
	releaseSent  bool            // a Release may have arrived; only the call in progress uses this, without mu
	firstReceipt receipt.Receipt // see newReceipt
	unawaited    bool            // Unlock has not waited for it, so Config.Report learns of a failure

	// News that has to wait until mu is unlocked (report.go).
	reports     []error     // for Config.Report
	lostReaders []*Section  // for the observer
	minHoldNews fail.Series // what Config.Report was told about MinHold
}

// enter changes the state. It drops what was planned in the last one, and cancels a renewal or a
// description in progress.
func (k *Keeper) enter(next state) {
	if next == k.state {
		return
	}
	if !slices.Contains(successors[k.state], next) {
		panic(fmt.Sprintf("mutex: a lease in state %v cannot enter state %v", k.state, next))
	}
	k.state = next

	k.renewAt = 0
	k.lingerEnd = 0
	k.stopDescription()
	if k.cancelRenewal != nil {
		k.cancelRenewal()
	}
	// The timer keeps running from one section to the next: setting it is half the cost of a hand-over.
	if next != idle && next != held {
		k.stopTimer()
	}
	if next == done {
		k.pool.forget(k)
		k.pool.async.remove(k)
	}
}

// Claim asks for a section.
type Claim struct {
	Seat   Seat
	Policy *Policy

	// Provisional says that no caller gets the section yet, as while more keys are being locked. MaxHold,
	// MinHold and Linger do not apply before Section.Deliver.
	Provisional bool
}

var (
	// ErrNoToken says that a lease that was handed over has no unused token: see Keeper.ReserveTokens.
	ErrNoToken = errors.New("no token is left")

	errOtherPolicy = errors.New("the lease was granted for other options")
)

// Begin starts the section s, which must be new, on the idle lease. It calls the backend, with ctx, only
// if the term of a new grant is too short for MinHold.
//
// After an error the caller still has the lease. The error is fail.ErrLate if no validity is left.
func (k *Keeper) Begin(ctx context.Context, s *Section, c Claim) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.handedOver && !c.Policy.CanFollow(k.policy) {
		return errOtherPolicy
	}
	maxHoldFrom := k.term.Start.At // before topUp moves it
	if c.Policy.MinHold > 0 {
		if err := k.topUp(ctx); err != nil {
			return err
		}
	}
	now := k.now()
	if k.handedOver {
		maxHoldFrom = now.At
	}
	*s = Section{keeper: k, seat: c.Seat, token: k.nextToken, since: now.At, maxHoldEnd: Unbounded, provisional: true}
	if !c.Provisional {
		s.setLimits(now.At, maxHoldFrom, c.Policy)
	}

	tooLate := s.validUntil(now)-now.At <= LossMargin
	switch {
	case k.state != idle:
		return k.pool.cfg.Errors.Closed // only Close takes an idle lease away
	case tooLate:
		return fail.ErrLate
	case k.nextToken > k.term.Lease.Token:
		return ErrNoToken
	}
	if !c.Seat.Shut() {
		return k.pool.cfg.Errors.Closed
	}

	k.enter(held)
	k.section = s
	k.policy = c.Policy
	if k.nextToken > 0 {
		k.nextToken++
	}
	k.pool.leaps.sectionBegins()
	k.planRenewal(k.need(), now)
	k.planDescription(now)
	k.schedule(now)
	return nil
}

// need returns what the lease is kept for at present.
func (k *Keeper) need() need {
	n := need{state: k.state, policy: k.policy}
	if k.section != nil {
		n.minHoldEnd = k.section.minHoldEnd
		n.maxHoldEnd = k.section.maxHoldEnd
	}
	return n
}

func (k *Keeper) now() clock.Moment { return k.pool.cfg.Clock.Now() }

// elapsed is now().At, but cheaper.
func (k *Keeper) elapsed() time.Duration { return k.pool.cfg.Clock.Elapsed() }

// withoutLock runs f while mu is unlocked.
func (k *Keeper) withoutLock(f func()) {
	k.mu.Unlock()
	defer k.mu.Lock()
	f()
}
