// Package sleep waits for a time or for the end of a context. It also has time-outs that don't
// mistake a busy process for a silent server.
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
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// Later returns d, or one nanosecond if d is not positive. Pass a timer's duration through Later if
// it may be zero or negative, to avoid a bug in Go 1.26 (golang/go#78156). In a testing/synctest
// bubble, a timer that is due at once runs on its caller's thread with a shared race detector
// context, and the runtime crashes if two such timers run at the same time.
func Later(d time.Duration) time.Duration { return max(d, 1) }
