package redislock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/expiring"
	"github.com/distmutex/distmutex/mutex"
)

func (c *Client) obtainOnSession(ctx context.Context, keys []string, _ string, ttl time.Duration, o Options) (hold, error) {
	if o.Token != "" {
		return nil, fmt.Errorf("redislock: Options.Token for %q on a session: %w: use redislock.New, or Export and Import of package mutex",
			keys[0], errors.ErrUnsupported)
	}
	ctx, cancel := withDefaultTimeout(ctx, ttl)
	defer cancel()
	l, err := c.source.Lock(ctx, keys, ttl, func() (time.Duration, bool) {
		pause := o.RetryStrategy.NextBackoff()
		return pause, pause > 0
	})
	held := errors.Is(err, mutex.ErrHeld)
	switch {
	case held && ctx.Err() != nil:
		return nil, errors.Join(ErrNotObtained, ctx.Err())
	case held:
		return nil, ErrNotObtained
	case err != nil:
		return nil, err
	}
	return sessionHold{l}, nil
}

type sessionHold struct{ lock *expiring.Lock }

func (h sessionHold) ttl(ctx context.Context) (time.Duration, error) {
	if err := h.lock.Confirm(ctx); err != nil && !errors.Is(err, mutex.ErrLost) {
		return 0, err
	}
	return max(time.Until(h.lock.Until()), 0), nil
}

func (h sessionHold) refresh(ctx context.Context, ttl time.Duration) error {
	return replaceLost(h.lock.Extend(ctx, ttl), ErrNotObtained)
}

func (h sessionHold) release(ctx context.Context) error {
	return replaceLost(h.lock.Unlock(ctx), ErrLockNotHeld)
}

// replaceLost returns the original library's error in place of mutex.ErrLost.
func replaceLost(err, original error) error {
	if errors.Is(err, mutex.ErrLost) {
		return original
	}
	return err
}
