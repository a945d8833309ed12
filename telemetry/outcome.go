package telemetry

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// outcome is the result of an operation or a call.
type outcome struct {
	name   string
	failed bool
	cause  errorCause // may be empty
	err    error
}

// errorCause says whether a call failed because the lock was held or the store was unavailable.
type errorCause string

const (
	causeBlocked     errorCause = "blocked"     // a Lock has given up waiting for a holder
	causeUnavailable errorCause = "unavailable" // the store is down, or has not answered in time
	causeOther       errorCause = "other"       // used only on distmutex.failures
)

const (
	outcomeOK       = "ok"
	outcomeHint     = "hint" // a wait has ended, and the waiter should try now
	outcomeCanceled = "canceled"
)

// outcomeOf classifies err. ErrHeld is never a failure, even if the caller's deadline
// passed while it waited.
func outcomeOf(err error) outcome {
	o := outcome{name: errorType(err), failed: err != nil && !errors.Is(err, backend.ErrHeld), err: err}
	if errors.Is(err, backend.ErrUnavailable) {
		o.cause = causeUnavailable
	}
	return o
}

// outcomeOfWait returns the outcome of a Wait. A Wait that ends because the caller gave up does not
// count as a failure.
func outcomeOfWait(ctx context.Context, got backend.Lease, err error) outcome {
	o := outcomeOf(err)
	if err == nil && got.TTL <= 0 {
		o.name = outcomeHint
	}
	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		o.failed = false
	}
	return o
}

// errorType returns the value of the distmutex.outcome attribute for err, such as "ok", "held" or
// "lost".
func errorType(err error) string {
	var invalid *backend.InvalidError
	var typed backend.TypedError
	switch {
	case err == nil:
		return outcomeOK
	case errors.Is(err, backend.ErrLost):
		return "lost"
	case errors.As(err, &invalid):
		return "invalid"
	case errors.Is(err, mutex.ErrClosed):
		return "closed"
	case errors.Is(err, context.Canceled):
		return outcomeCanceled
	case errors.Is(err, context.DeadlineExceeded):
		return "deadline"
	case errors.Is(err, backend.ErrHeld):
		return "held"
	case errors.As(err, &typed):
		return escapeInvalidUTF8(typed.ErrorType())
	}
	return "unknown"
}

// failureType returns the error.type, or "" if o is not a failure.
func (o outcome) failureType() string {
	if o.failed {
		return o.name
	}
	return ""
}

// endSpan puts the outcome on the span and ends it.
func (o outcome) endSpan(span trace.Span) {
	if span.IsRecording() {
		span.SetAttributes(attrOutcome.String(o.name))
		if o.cause != "" {
			span.SetAttributes(attrCause.String(string(o.cause)))
		}
		if o.failed {
			span.SetAttributes(attrError.String(o.name))
			span.SetStatus(codes.Error, escapeInvalidUTF8(o.err.Error()))
		}
	}
	span.End()
}
