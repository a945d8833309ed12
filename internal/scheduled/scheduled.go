// Package scheduled lets the adapter of a scheduler mark a TryLock or TryHold as the only attempt for one run of
// a job. Such a try waits out a quarantine. TryDo does not fit a framework that locks and unlocks in separate calls.
package scheduled

import "context"

type key struct{}

// Mark returns the context for the try of a scheduled job.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Is reports whether ctx comes from Mark.
func Is(ctx context.Context) bool { return ctx.Value(key{}) != nil }
