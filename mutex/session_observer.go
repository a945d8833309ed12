package mutex

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

// Observer is told which locks are waited for, held and lost. NewSession finds it with
// backend.As, in the Backend or in a layer over it. So a program that passes the wrapped
// backend has passed the observer too.
//
// It may be called from many goroutines, never with a lock held. A slow observer
// delays what it observes.
type Observer interface {
	// Observe is called when e begins. The context it returns, made from ctx, is
	// what the backend is called with; the function, which may be nil, is called
	// with the outcome when e has ended, once. OpAcquired and OpEnded are
	// moments: their context is not used, and their end follows at once.
	Observe(ctx context.Context, e Event) (context.Context, func(error))
}

// Op is what an Event is about.
type Op string

const (
	// OpLock is a whole call of Lock, TryLock, Hold, TryHold, or the first part of
	// Do, from the wait for other goroutines to the answer. The calls of the
	// backend meanwhile have its context. A Semaphore's Acquire is one OpLock, with the
	// semaphore's key; each slot that the caller gets then has its own OpAcquired.
	OpLock Op = "lock"

	// OpAcquired is the moment a hold begins, within its OpLock, and OpEnded the moment its end is
	// noticed. Each comes once for each hold.
	OpAcquired Op = "acquired"
	OpEnded    Op = "ended"

	// OpRenew is one attempt to renew or to park. After any error but ErrLost it is tried again.
	OpRenew Op = "renew"

	// OpUnlock is the release that an Unlock, or a Close, sends and waits for.
	OpUnlock Op = "unlock"

	// OpRevoke is a call of Session.Revoke, until the revoked term is over.
	OpRevoke Op = "revoke"
)

// Event is one thing that happens to a lock. It never shows an owner.
type Event struct {
	Op    Op
	Key   string
	Try   bool          // OpLock: it does not wait
	Token backend.Token // of the hold; none in OpLock. Of OpRevoke, the hold to be ended
	Held  time.Duration // OpEnded: how long the lock was held
	Why   Reason        // OpEnded: Unlocked, or why it was lost

	// Left is the validity that the hold has left when an OpRenew begins, whatever its MaxHold is, and
	// Term is the validity with which its term began. Both are zero if no hold relies on the renewal.
	Left, Term time.Duration

	// Link is the context that Observe returned for the OpLock of this hold; nil
	// in OpLock itself, and in OpRevoke. A renewal comes long after that Lock, and has a context of
	// its own.
	Link context.Context

	// Batched reports that this key was requested in the batch of an earlier key of its Group, so
	// its OpLock makes no call of its own.
	Batched bool

	// Reader reports that the event is about a reader of an RWMutex, which has no Token. Each reader
	// has its own OpLock, OpAcquired and OpEnded. Readers that share a lease share its OpRenew and
	// OpUnlock, whose Link is the first reader's.
	Reader bool

	// Leader reports that an OpLock is a candidate's, by Lead or ForLeader. Its wait and its hold may
	// last for as long as the process.
	Leader bool

	// Slots is the n of the Semaphore that an OpLock is for, and otherwise zero.
	Slots int

	// LeaseToken is, in OpAcquired, the token by which the store knows the hold, and which it tells
	// those that it refuses. It can exceed Token after a hand-over, since those holds share one lease.
	LeaseToken backend.Token
}

// observe tells the observer, if there is one.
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

// observeLock calls get as one OpLock, and tells the observer of the holds that come of it. If the
// observer panics, the holds are unlocked, since the caller never gets them.
func observeLock[H anyHold](ctx context.Context, s *Session, e Event, get func(context.Context) (H, error)) (locks H, err error) {
	ctx, end := s.observe(ctx, e)

	// Each flag is set after its step has returned, so a panic leaves the flag false.
	var got, announced, ended bool
	defer func() {
		observerPanicked := !announced || !ended
		if got && observerPanicked {
			_ = locks.Unlock(ctx)
		}
	}()
	defer func() {
		end(err)
		ended = true
	}()
	err = fail.ErrUnknown // if the backend panics
	locks, err = get(ctx)
	if err == nil {
		got = true
		locks.announce(ctx)
		announced = true
	}
	return locks, err
}

// observeHold passes an event of package lease on to the observer.
func (s *Session) observeHold(ctx context.Context, e lease.Event) (context.Context, func(error)) {
	public := Event{
		Op: Op(e.Op), Key: e.Key, Token: e.Token, Reader: e.Reader, Link: e.Link,
		Held: e.Held, Left: e.Left, Term: e.Term, LeaseToken: e.LeaseToken,
	}
	if public.Op == OpEnded {
		public.Why = cmp.Or(Reason(e.Why), Unlocked)
	}
	return s.observe(ctx, public)
}

func ignoreError(error) {}
