// Package ungranted tells the telemetry of a quorum's node that the node has never granted the
// lease of a call. A competitor may have won that node, so its ErrLost is no failure.
//
// Only the quorum knows which nodes have granted a lease. That fact travels in the context, since a
// Lease has no field for it, and a user's layer may stand between the quorum and the telemetry.
package ungranted

import "context"

type contextKey struct{}

// With returns the context for such a call.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, contextKey{}, true) }

// In reports whether ctx comes from With.
func In(ctx context.Context) bool { return ctx.Value(contextKey{}) != nil }
