// Package willwait tells a backend that a refusal of an Acquire will be followed by a Wait.
//
// A reader may need seconds to get its write in between those of other readers. TryRLock has to spend
// them in Acquire. RLock does better in Wait, which uses up no term, can outlive the caller's deadline,
// and is not taken for an outage. Backends use backend.WillWait.
package willwait

import (
	"context"

	"github.com/distmutex/distmutex/internal/lazy"
)

type contextKey struct{}

// Mark returns the context for such an Acquire.
func Mark(ctx context.Context) context.Context {
	return lazy.Keep(ctx, context.WithValue(ctx, contextKey{}, true))
}

// IsMarked reports whether ctx comes from Mark.
func IsMarked(ctx context.Context) bool { return ctx.Value(contextKey{}) != nil }
