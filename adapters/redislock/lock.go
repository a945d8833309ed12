package redislock

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/expiring"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Lock is one hold. Its methods may be called concurrently. TTL, Refresh and Release also accept the
// nil of a failed Obtain, and return an error.
type Lock struct {
	*Client

	hold     hold
	keys     []string
	token    string
	metadata string
}

// Key returns the first of Keys.
func (l *Lock) Key() string { return l.keys[0] }

// Keys returns the keys that are locked.
func (l *Lock) Keys() []string { return l.keys }

// Token returns the text that identifies the holder. It is no fencing token.
func (l *Lock) Token() string { return l.token }

// Metadata returns Options.Metadata.
func (l *Lock) Metadata() string { return l.metadata }

// FencingToken returns the token of one of the keys, as mutex.Holds.Token does. With [New] it is zero.
func (l *Lock) FencingToken(key string) backend.Token { return l.hold.fencingToken(key) }

// Context returns a copy of ctx that ends with the lock. With one key, it carries the token for
// fencing.FromContext. The cause is a *mutex.LostError if the lock was lost or has expired, and
// context.Canceled after Release. Call cancel when the context is not needed any more; the lock goes on.
//
// It needs [On] or [Renewing]. With [New] the result has ended already, with errors.ErrUnsupported as its
// cause. So has the result for a nil Lock, with ErrLockNotHeld.
func (l *Lock) Context(ctx context.Context) (held context.Context, cancel context.CancelFunc) {
	if l == nil {
		return expiring.Ended(ctx, ErrLockNotHeld)
	}
	return l.hold.context(ctx)
}

// TTL returns how much longer all keys are locked, or zero if the lock has ended. On a session it is
// at most one term of the store.
func (l *Lock) TTL(ctx context.Context) (time.Duration, error) {
	if l == nil {
		return 0, ErrLockNotHeld
	}
	return l.hold.ttl(ctx)
}

// Refresh makes the lock end ttl from now, which may be earlier than before. It returns ErrNotObtained
// if the lock has ended. After other errors it tries again as the RetryStrategy says, for ttl at most
// if ctx has no deadline.
func (l *Lock) Refresh(ctx context.Context, ttl time.Duration, o *Options) error {
	if l == nil {
		return ErrNotObtained
	}
	ctx, cancel := withDefaultTimeout(ctx, ttl)
	defer cancel()
	strategy := o.withDefaults().RetryStrategy
	for {
		err := l.hold.refresh(ctx, ttl)
		if err == nil || errors.Is(err, ErrNotObtained) {
			return err
		}
		pause := strategy.NextBackoff()
		if pause <= 0 {
			return err
		}
		if !sleep.For(ctx, pause) {
			return errors.Join(err, ctx.Err())
		}
	}
}

// Release frees the keys, or returns ErrLockNotHeld if the lock has ended. It gets at least a second,
// even if ctx has ended.
func (l *Lock) Release(ctx context.Context) error {
	if l == nil {
		return ErrLockNotHeld
	}
	return l.hold.release(ctx)
}
