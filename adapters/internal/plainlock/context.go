package plainlock

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

// ReleaseTime is the minimum time that a release gets to finish, as in mutex.Hold.Unlock.
const ReleaseTime = time.Second

// ForRelease returns a context that ends when ctx ends, but no sooner than ReleaseTime from now.
func ForRelease(ctx context.Context) (context.Context, context.CancelFunc) {
	earliest := time.Now().Add(ReleaseTime)
	detached := context.WithoutCancel(ctx)

	// Give the returned context a deadline where possible. go-redis interrupts a read at a
	// deadline, but not on cancellation.
	deadline, bounded := ctx.Deadline()
	if ctx.Err() != nil || bounded && deadline.Before(earliest) {
		return context.WithDeadline(detached, earliest)
	}
	var release context.Context
	var cancel context.CancelFunc
	if bounded {
		release, cancel = context.WithDeadline(detached, deadline)
	} else {
		release, cancel = context.WithCancel(detached)
	}
	stop := context.AfterFunc(ctx, func() {
		// Pass on only a cancellation. If ctx has reached its deadline, release ends by itself with
		// DeadlineExceeded, since it has the same deadline.
		if ctx.Err() == context.Canceled {
			sleep.For(release, time.Until(earliest))
			cancel()
		}
	})
	return release, func() {
		stop()
		cancel()
	}
}

type tokenKey struct{}

// WithToken returns a context that carries the Token of a Grant. redsync's Conn has no parameter for it.
func WithToken(ctx context.Context, token string) context.Context {
	return context.WithValue(ctx, tokenKey{}, token)
}

// TokenOf returns the token from WithToken, or "".
func TokenOf(ctx context.Context) string {
	token, _ := ctx.Value(tokenKey{}).(string)
	return token
}
