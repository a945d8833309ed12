package redislock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/expiring"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Lock is one hold. Its methods may be called concurrently. TTL, Refresh and Release return an
// error if they are called on the zero value, or on the nil that a failed Obtain returns.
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
func (l *Lock) Keys() []string { return slices.Clone(l.keys) }

// Token returns the text that identifies the holder. It is not a fencing token.
func (l *Lock) Token() string { return l.token }

// Metadata returns Options.Metadata.
func (l *Lock) Metadata() string { return l.metadata }

// FencingToken returns the token of one of the keys, as mutex.Holds.Token does. With [New] it is
// zero.
func (l *Lock) FencingToken(key string) backend.Token {
	if h, ok := l.holdOrNone().(sessionHold); ok {
		return h.lock.Token(key)
	}
	return 0
}

// Context returns a copy of ctx that ends when the lock ends. If the lock has only one key, the
// context carries its token for fencing.FromContext. The context's cause is a *mutex.LostError if
// the lock was lost or has expired, and context.Canceled after Release. Call cancel when you no
// longer need the context; that does not release the lock.
//
// Context needs a Client from [On] or [Renewing]. With [New], it returns a context that has already
// ended with the cause errors.ErrUnsupported. For a nil Lock, the context has already ended with
// the cause ErrLockNotHeld.
func (l *Lock) Context(ctx context.Context) (held context.Context, cancel context.CancelFunc) {
	switch h := l.holdOrNone().(type) {
	case sessionHold:
		return h.lock.Context(ctx)
	case *serverHold:
		return expiring.Ended(ctx, fmt.Errorf("redislock: Context for %q without a session: %w: use redislock.On", h.keys, errors.ErrUnsupported))
	}
	return expiring.Ended(ctx, ErrLockNotHeld)
}

// TTL returns how much longer all keys are locked, or zero if the lock has ended. If the lock runs
// on a session, the result is at most one term of the lease in the store.
func (l *Lock) TTL(ctx context.Context) (time.Duration, error) { return l.holdOrNone().ttl(ctx) }

// Refresh makes the lock expire ttl from now, even if that shortens the lock. It returns
// ErrNotObtained if the lock has ended. After other errors it retries according to the
// RetryStrategy. If ctx has no deadline, it stops retrying after ttl.
func (l *Lock) Refresh(ctx context.Context, ttl time.Duration, o *Options) error {
	ctx, cancel := withDefaultTimeout(ctx, ttl)
	defer cancel()
	strategy := o.withDefaults().RetryStrategy
	for {
		err := l.holdOrNone().refresh(ctx, ttl)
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

// Release frees the keys, or returns ErrLockNotHeld if the lock has ended. It allows the request at
// least a second, even if ctx has ended.
func (l *Lock) Release(ctx context.Context) error { return l.holdOrNone().release(ctx) }

// holdOrNone returns the hold of l, or noHold if l has none, as when a program's mock has built l.
// But if such a Lock has a Client from New, holdOrNone returns a hold without keys, so that the
// Lock's methods still call the Redis client, as in the original library.
func (l *Lock) holdOrNone() hold {
	if l == nil {
		return noHold{}
	}
	if l.hold == nil && l.Client != nil && l.client != nil {
		return &serverHold{client: l.client}
	}
	return cmp.Or[hold](l.hold, noHold{})
}

// noHold answers for a Lock that was never obtained.
type noHold struct{}

func (noHold) ttl(context.Context) (time.Duration, error)   { return 0, ErrLockNotHeld }
func (noHold) refresh(context.Context, time.Duration) error { return ErrNotObtained }
func (noHold) release(context.Context) error                { return ErrLockNotHeld }
