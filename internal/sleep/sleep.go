// Package sleep waits for a time or for the end of a context.
package sleep

import (
	"context"
	"time"
)

// For waits for d, and reports whether it passed before ctx ended.
func For(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// Later returns d, or one nanosecond if d is not positive. Use it for a timer that may be due at
// once. In a testing/synctest bubble, Go 1.26 runs such timers on their callers' threads with a
// shared race detector context, and crashes when two run at the same time (golang/go#78156).
func Later(d time.Duration) time.Duration { return max(d, 1) }
