// Package spanbudget limits the spans of one call of the program, however many keys and attempts it has.
// Without a limit, they push the program's own spans out of the exporter's queue.
//
// Package mutex knows which work belongs to one call, and gives that work a context with one Budget.
// Package telemetry spends the Budget.
package spanbudget

import (
	"context"
	"sync/atomic"
)

// The limits of one Budget. Package telemetry documents them.
const (
	MaxKeys     = 64  // keys or slots that have spans of their own
	MaxCalls    = 128 // calls of the backend and of a quorum's nodes
	MaxWaits    = 16  // further keys that had to wait
	MaxFailures = 16  // further keys that have failed
)

// Budget counts what has got spans. Each method takes one of its kind, and reports whether one was left.
// The methods may be called concurrently. A nil Budget has nothing left.
type Budget struct{ keys, calls, waits, failures atomic.Int64 }

func (b *Budget) TakeKey() bool     { return b != nil && b.keys.Add(1) <= MaxKeys }
func (b *Budget) TakeCall() bool    { return b != nil && b.calls.Add(1) <= MaxCalls }
func (b *Budget) TakeWait() bool    { return b != nil && b.waits.Add(1) <= MaxWaits }
func (b *Budget) TakeFailure() bool { return b != nil && b.failures.Add(1) <= MaxFailures }

type contextKey struct{}

// With returns a context with b, in place of any Budget that ctx has.
func With(ctx context.Context, b *Budget) context.Context {
	return context.WithValue(ctx, contextKey{}, b)
}

// Of returns the Budget of ctx. If ctx has none, it makes one, and returns a context that has it.
func Of(ctx context.Context) (context.Context, *Budget) {
	if b, ok := ctx.Value(contextKey{}).(*Budget); ok {
		return ctx, b
	}
	b := new(Budget)
	return With(ctx, b), b
}

// Share returns a context under which all work has one Budget. That is the Budget of ctx, if it has one.
func Share(ctx context.Context) context.Context {
	ctx, _ = Of(ctx)
	return ctx
}
