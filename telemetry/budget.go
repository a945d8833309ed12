package telemetry

import (
	"context"

	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/internal/spanbudget"
	"github.com/distmutex/distmutex/mutex"
)

// lateSpan describes a span that was not started when its operation began. The layer may still
// create the span when the operation ends.
type lateSpan struct {
	name    string
	options []trace.SpanStartOption
}

// startOperationSpan starts the span of o if the budget and the sampling of its hold allow it. The
// context that it returns has the budget for the calls of the backend that o makes.
func (l *layer) startOperationSpan(ctx context.Context, o *operation, e mutex.Event, name string, options []trace.SpanStartOption) context.Context {
	muted := l.untracedLockOf(e)
	if muted != nil && spanbudget.From(ctx) == nil {
		// Count the failures of all muted keys together, or an outage would give each of them a
		// span.
		ctx = spanbudget.With(ctx, muted.budget)
	}
	ctx, o.budget = spanbudget.Of(ctx)
	if muted != nil || l.followsUnsampledLock(ctx, e) || !o.budget.TakeKey() {
		o.late = &lateSpan{name, options}
		return spanbudget.With(ctx, spanbudget.Empty)
	}
	ctx, o.span = l.startSpan(ctx, name, e.Key, options...)
	o.recorded = o.span.IsRecording()
	return ctx
}

// untracedLockOf returns the Lock that began the hold which e renews, if that Lock's budget had no span
// left for the key. Otherwise it returns nil. The renewals of such a muted key get no spans either,
// or the session would make spans for all keys in every term.
func (l *layer) untracedLockOf(e mutex.Event) *operation {
	if e.Op != mutex.OpRenew {
		return nil
	}
	if lock := l.lockOperation(e); lock != nil && (lock.late != nil || lock.lock.hold.isUntraced(e.Key)) {
		return lock
	}
	return nil
}

// followsUnsampledLock reports whether e would begin a trace of its own, for a hold of a request
// that is not sampled. The sampler sees no parent there, so it can't follow the request's decision
// by itself.
//
// A Lock without a parent span belongs to no request. The sampler then decides for each trace, so
// that one decision does not hide all renewals of a leader.
func (l *layer) followsUnsampledLock(ctx context.Context, e mutex.Event) bool {
	lock := l.lockOperation(e)
	if lock == nil {
		return false
	}
	beginsTrace := e.Op == mutex.OpRenew || !trace.SpanContextFromContext(ctx).IsValid()
	request := lock.lock.hold.callerSpan.SpanContext()
	sampled := request.IsSampled() || lock.span.SpanContext().IsSampled() // a sampler may overrule the request
	return beginsTrace && request.IsValid() && !sampled
}

// earnsLateSpan reports whether an operation without a span gets one after all. Among many keys,
// the reader of a trace looks for those that have failed or were slow.
func (o *operation) earnsLateSpan(ctx context.Context, out outcome) bool {
	if o.op == mutex.OpRenew && ctx.Err() == context.Canceled {
		return false // Unlock has canceled the renewal, which is not a failure
	}
	if out.err != nil {
		return o.budget.TakeFailure()
	}
	return o.lock != nil && o.lock.hasWaited() && o.budget.TakeWait()
}
