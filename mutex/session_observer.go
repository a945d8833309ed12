package mutex

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

// Observer is told which locks are waited for, held and lost. NewSession finds it with backend.As,
// in the Backend or in a layer over it. So a program installs an observer by passing the wrapped
// backend to NewSession.
//
// It may be called from many goroutines, never with a lock held. A slow observer delays the
// operation that it observes.
type Observer interface {
	// Observe is called when e begins. It returns a context derived from ctx, with which the
	// session calls the backend. It also returns a function, which may be nil. The session calls
	// that function once, with the outcome, when e has ended. OpAcquired and OpEnded take no time:
	// their context is not used, and the function is called at once.
	Observe(ctx context.Context, e Event) (context.Context, func(error))
}

// Op is the kind of an Event. An observer has to ignore the kinds that it does not know.
type Op string

const (
	// OpLock is a whole call of Lock, TryLock, Hold, TryHold, or the first part of Do, from the
	// wait for other goroutines to the answer. The backend calls during that time use its context.
	// A Semaphore's Acquire is one OpLock, with the semaphore's key; each slot that the caller gets
	// then has its own OpAcquired.
	OpLock Op = "lock"

	// OpAcquired marks the moment when a hold begins, which is during its OpLock. OpEnded marks the
	// moment when the session notices that the hold has ended. Each occurs once per hold.
	OpAcquired Op = "acquired"
	OpEnded    Op = "ended"

	// OpRenew is one attempt to renew or to park a lease. If the attempt fails with an error other
	// than ErrLost, the session tries again.
	OpRenew Op = "renew"

	// OpUnlock is the release that an Unlock, or a Close, sends and waits for.
	OpUnlock Op = "unlock"

	// OpRevoke is a call of Session.Revoke, including its wait for the term of the revoked lease to
	// end.
	OpRevoke Op = "revoke"
)

// Event is one thing that happens to a lock. It never contains a lease's secret owner.
type Event struct {
	Op  Op
	Key string
	Try bool // OpLock: the call does not wait for a holder

	// Token is the hold's token. It is zero in OpLock. In OpRevoke it is the token of the hold to
	// be ended.
	Token backend.Token

	Held time.Duration // OpEnded: how long the lock was held
	Why  Reason        // OpEnded: Unlocked, or why the hold was lost

	// Left is how much longer the hold is valid when an OpRenew begins, ignoring MaxHold. Term is
	// how long the hold was valid for at the beginning of its current term. Both are zero if no
	// hold relies on the renewal.
	Left, Term time.Duration

	// AfterFailure reports that an OpRenew follows a failed renewal of the same lease, with no
	// success in between. A cancelled renewal does not count.
	AfterFailure bool

	// Link is the context that Observe returned for the OpLock that began this hold. It lets an
	// observer connect that Lock with later events, such as a renewal, which has its own context.
	// Link is nil in OpLock and OpRevoke.
	Link context.Context

	// Batched reports that this key was already requested together with an earlier key of the
	// same Group, so this OpLock does not call the backend.
	Batched bool

	// Reader reports that the event is about a reader of an RWMutex. A reader has no Token. Each
	// reader has its own OpLock, OpAcquired and OpEnded events. Readers that share a lease also
	// share the lease's OpRenew and OpUnlock events, which have the Link of the first reader.
	Reader bool

	// Leader reports that an OpLock is part of a leader election, through Lead or ForLeader. The
	// caller may wait for the lock, or hold it, for as long as the process runs.
	Leader bool

	// Slots is the number of slots of the Semaphore, if the event is a semaphore's OpLock.
	// Otherwise it is zero.
	Slots int

	// LeaseToken is set in OpAcquired. It is the token that the store has recorded for the hold,
	// and that other callers see when the store refuses them. LeaseToken can exceed Token after a
	// hand-over, since several holds then share one lease.
	LeaseToken backend.Token
}

// observe passes e to the observer, if there is one. The function that it returns is never nil.
func (s *Session) observe(ctx context.Context, e Event) (context.Context, func(error)) {
	if s.observer == nil {
		return ctx, ignoreError
	}
	ctx, end := s.observer.Observe(ctx, e)
	if end == nil {
		end = ignoreError
	}
	return ctx, end
}

// observeLock calls get, and reports the call to the observer as one OpLock. It also reports the
// resulting holds. If the observer panics, observeLock unlocks the holds, since the caller will
// never receive them.
func observeLock[H anyHold](ctx context.Context, s *Session, e Event, get func(context.Context) (H, error)) (locks H, err error) {
	ctx, end := s.observe(ctx, e)
	undelivered := false
	defer func() {
		if undelivered {
			_ = locks.Unlock(ctx)
		}
	}()
	func() {
		defer func() { end(err) }()
		err = fail.ErrUnknown // the outcome that the observer sees if the backend panics
		if locks, err = get(ctx); err == nil {
			undelivered = true
			locks.announce(ctx)
		}
	}()
	undelivered = false
	return locks, err
}

func (s *Session) observeHold(ctx context.Context, e lease.Event) (context.Context, func(error)) {
	public := Event{
		Op: Op(e.Op), Key: e.Key, Token: e.Token, Reader: e.Reader, Link: e.Link,
		Held: e.Held, Left: e.Left, Term: e.Term, LeaseToken: e.LeaseToken, AfterFailure: e.AfterFailure,
	}
	if public.Op == OpEnded {
		public.Why = cmp.Or(Reason(e.Why), Unlocked)
	}
	return s.observe(ctx, public)
}

func ignoreError(error) {}
