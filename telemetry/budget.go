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

// startOperationSpan starts the span of o. It starts no span if the span budget (the limit on spans
// per user call) is used up, or if the lock was taken by a request that is not sampled. It returns
// a context that carries the span budget for o's backend calls.
func (l *layer) startOperationSpan(ctx context.Context, o *operation, e mutex.Event, name string, options []trace.SpanStartOption) context.Context {
	muted := l.untracedLockOf(e)
	if muted != nil && spanbudget.From(ctx) == nil {
		// Charge failed renewals to the span budget of the original Lock, which all its untraced
		// keys share. Otherwise an outage would produce a span for each key.
		ctx = spanbudget.With(ctx, muted.budget)
	}
	ctx = spanbudget.Share(ctx)
	o.budget = spanbudget.From(ctx)
	if muted != nil || l.followsUnsampledLock(ctx, e) || !o.budget.TakeKey() {
		o.lateSpan = &lateSpan{name, options}
		return spanbudget.With(ctx, spanbudget.Empty)
	}
	ctx, o.span = l.startSpan(ctx, name, e.Key, options...)
	o.spanRecorded = o.span.IsRecording()
	return ctx
}

// untracedLockOf checks whether e renews a key that got no span, because its Lock had used up the
// span budget. If so, it returns that Lock's operation, and otherwise nil. Renewals of such a key
// get no spans either. If they did, each round of renewals would make a span for every key.
func (l *layer) untracedLockOf(e mutex.Event) *operation {
	if e.Op != mutex.OpRenew {
		return nil
	}
	if lock := l.lockOperation(e); lock != nil && (lock.lateSpan != nil || lock.lock.hold.isUntraced(e.Key)) {
		return lock
	}
	return nil
}

// followsUnsampledLock reports whether e would start a new trace for a lock that an unsampled
// request has taken. The layer must drop that span itself, since the sampler sees no parent whose
// decision it could follow.
//
// It returns false if the Lock had no parent span. The sampler then decides for each trace, so that
// a single decision does not hide all renewals of a long-running leader.
func (l *layer) followsUnsampledLock(ctx context.Context, e mutex.Event) bool {
	lock := l.lockOperation(e)
	if lock == nil {
		return false
	}
	beginsTrace := e.Op == mutex.OpRenew || !trace.SpanContextFromContext(ctx).IsValid()
	request := lock.lock.hold.callerSpan.SpanContext()
	// Check the Lock's span too, since a sampler may sample it even if the request is not sampled.
	sampled := request.IsSampled() || lock.span.SpanContext().IsSampled()
	return beginsTrace && request.IsValid() && !sampled
}

// shouldGetLateSpan reports whether an operation that started without a span should get a span now
// that it has ended. An operation that failed or had to wait gets a span if the span budget allows
// it, since people look for such operations in a trace.
func (o *operation) shouldGetLateSpan(ctx context.Context, out outcome) bool {
	if o.op == mutex.OpRenew && ctx.Err() == context.Canceled {
		return false // Unlock has canceled the renewal, which is not a failure
	}
	if out.err != nil {
		return o.budget.TakeFailure()
	}
	return o.lock != nil && o.lock.hasWaited() && o.budget.TakeWait()
}
