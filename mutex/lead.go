package mutex

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/sleep"
)

// campaignPause is how long a candidate waits after no server was available n times in a row.
func campaignPause(n int) time.Duration {
	return jitter.Of(newOwner(), n, min(50*time.Millisecond<<min(n-1, 6), 2*time.Second))
}

// Lead makes this process the leader for as long as it lasts. It waits for the lock
// and calls f; when the lock is lost, it waits for it and calls f again. It returns
// when ctx ends, or when f returns while the lock is held, as Do does.
//
// The context of f ends when ctx does and when the lock is lost, and carries the
// token. After a loss another process may be the leader although f still runs: the
// resource it writes to should refuse the older token (package fencing). What f
// returns after a loss is dropped. f is never called before its last call has returned.
//
// Servers that are unavailable (backend.ErrUnavailable) don't end Lead; any other
// error of Lock does. Options.MaxHold bounds a leader only if it was set.
func (l *Leased) Lead(ctx context.Context, f func(ctx context.Context) error) error {
	for failures := 0; ; {
		h, err := l.Hold(ctx)
		if err != nil {
			failures++
			if ctx.Err() == nil && errors.Is(err, backend.ErrUnavailable) && sleep.For(ctx, campaignPause(failures)) {
				continue
			}
			return err
		}
		failures = 0
		h.outlastDefault()
		lost := false
		err = runAndUnlock(ctx, h, func(ctx context.Context) error {
			err := f(ctx)
			lost = h.Err() != nil
			return err
		})
		if !lost || ctx.Err() != nil {
			return err
		}
	}
}

// outlastDefault takes the end of MaxHold from a hold if nobody asked for one.
func (h *Hold) outlastDefault() {
	if !h.s.maxHoldSet {
		h.restart(unbounded)
	}
}
