// Package willwait tells a backend that the caller of an Acquire will call Wait if it is refused.
//
// Taking a read lock means writing to the store, which can take seconds if many readers compete.
// For TryRLock, the backend has to do that write in Acquire. For RLock, it can leave the write to
// Wait. That is better: time in Wait uses up none of the TTL, the work can outlive the caller's
// deadline, and a slow Wait is not mistaken for an outage. Backends use backend.WillWait.
package willwait

import (
	"context"

	"github.com/distmutex/distmutex/internal/lazy"
)

type contextKey struct{}

// Mark returns the context for an Acquire whose caller will Wait if it is refused.
func Mark(ctx context.Context) context.Context {
	return lazy.Keep(ctx, context.WithValue(ctx, contextKey{}, true))
}

// IsMarked reports whether ctx comes from Mark.
func IsMarked(ctx context.Context) bool { return ctx.Value(contextKey{}) != nil }
