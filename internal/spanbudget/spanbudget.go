// Package spanbudget limits the tracing spans of one API call, however many keys, attempts and
// nodes it involves. Without a limit, those spans would push the program's own spans out of the
// exporter's queue.
//
// Package mutex knows which work belongs to one call, and gives that work a context with one
// Budget. Code that defers a part of the work keeps the Budget with that part. Package telemetry
// spends the Budget.
package spanbudget

import (
	"context"
	"sync/atomic"
)

// These are the limits of one Budget. Package telemetry documents them, and promises fewer than 400
// spans for a call.
//
// A Lock has two spans for each key, and so makes at most 2*MaxKeys + MaxCalls + MaxWaits +
// MaxFailures = 216. An Unlock makes at most MaxKeys + MaxCalls + MaxFailures = 168. A Do includes
// a Lock and an Unlock, so the sum of those two numbers must stay below 400.
const (
	MaxKeys     = 32  // keys or slots that have spans of their own
	MaxCalls    = 128 // calls of the backend and of a quorum's nodes
	MaxWaits    = 16  // waits that no other span shows
	MaxFailures = 8   // extra spans for keys that fail after MaxKeys is used up
)

// Budget counts the spans of one call. Each Take method uses up one unit of its kind, and reports
// whether a unit was left. The methods may be called concurrently.
type Budget struct {
	allowsNoSpans                bool
	keys, calls, waits, failures atomic.Int64
}

// Empty is the Budget of work that gets no spans.
var Empty = &Budget{allowsNoSpans: true}

func (b *Budget) TakeKey() bool     { return !b.allowsNoSpans && b.keys.Add(1) <= MaxKeys }
func (b *Budget) TakeCall() bool    { return !b.allowsNoSpans && b.calls.Add(1) <= MaxCalls }
func (b *Budget) TakeWait() bool    { return !b.allowsNoSpans && b.waits.Add(1) <= MaxWaits }
func (b *Budget) TakeFailure() bool { return !b.allowsNoSpans && b.failures.Add(1) <= MaxFailures }

type contextKey struct{}

// From returns the Budget of ctx, or nil if it has none.
func From(ctx context.Context) *Budget {
	b, _ := ctx.Value(contextKey{}).(*Budget)
	return b
}

// With returns a context with b in place of any Budget that ctx has. If b is nil, the context has
// none. With allocates nothing if nothing changes.
func With(ctx context.Context, b *Budget) context.Context {
	if From(ctx) == b {
		return ctx
	}
	return context.WithValue(ctx, contextKey{}, b)
}

// Share returns a context that has a Budget, so that all work under it shares that Budget. It keeps
// ctx's Budget if there is one, and otherwise adds a new Budget.
func Share(ctx context.Context) context.Context {
	if From(ctx) != nil {
		return ctx
	}
	return With(ctx, new(Budget))
}
