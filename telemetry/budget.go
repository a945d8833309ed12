package telemetry

import (
	"context"

	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/internal/spanbudget"
	"github.com/distmutex/distmutex/mutex"
)

// lateSpan is the span that an operation did not get at its start. It may still get it at its end.
type lateSpan struct {
	name    string
	options []trace.SpanStartOption
}

// trace starts the span of o if the budget allows it. The context that it returns has the budget for the
// calls of the backend that o makes.
func (l *layer) trace(ctx context.Context, o *operation, e mutex.Event, name string, options []trace.SpanStartOption) context.Context {
	var shown bool
	if e.Op == mutex.OpRenew {
		ctx, o.budget, shown = l.renewalBudget(ctx, e)
	} else {
		ctx, o.budget = spanbudget.Of(ctx)
		shown = o.budget.TakeKey()
	}
	if !shown {
		o.late = &lateSpan{name, options}
		return spanbudget.With(ctx, nil)
	}
	ctx, o.span = l.span(ctx, name, e.Key, options...)
	o.recorded = o.span.IsRecording()
	return ctx
}

// renewalBudget gives a renewal a budget of its own, since a hold may last for ever. But if the Lock had no
// span left for the key, the renewal is not shown either, and its failures count against the Lock's budget.
func (l *layer) renewalBudget(ctx context.Context, e mutex.Event) (_ context.Context, _ *spanbudget.Budget, shown bool) {
	if lock := l.lockOperation(e); lock != nil && (lock.late != nil || lock.lock.hold.isMuted(e.Key)) {
		return ctx, lock.budget, false
	}
	own := new(spanbudget.Budget)
	return spanbudget.With(ctx, own), own, true
}

// earnsLateSpan reports whether an operation without a span gets one after all. Among many keys, the reader
// of a trace looks for those that have failed or were slow.
func (o *operation) earnsLateSpan(out outcome) bool {
	if out.err != nil {
		return o.budget.TakeFailure()
	}
	return o.lock != nil && o.lock.hasWaited() && o.budget.TakeWait()
}
