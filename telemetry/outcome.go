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
	word   string
	failed bool
	cause  cause // may be empty
	err    error
}

// cause says whether the lock or the store is the reason for an error.
type cause string

const (
	blocked     cause = "blocked"     // a Lock has given up waiting for a holder
	unavailable cause = "unavailable" // the store is down, or has not answered in time
	other       cause = "other"       // only on distmutex.failures
)

const (
	ok       = "ok"
	hint     = "hint" // of a wait: try now
	canceled = "canceled"
)

// outcomeOf classifies err. ErrHeld is never a failure, even if the caller's deadline
// passed while it waited.
func outcomeOf(err error) outcome {
	o := outcome{word: errorType(err), failed: err != nil && !errors.Is(err, backend.ErrHeld), err: err}
	if errors.Is(err, backend.ErrUnavailable) {
		o.cause = unavailable
	}
	return o
}

// waited returns the outcome of a wait. It is not a failure if the caller gave up.
func waited(ctx context.Context, got backend.Lease, err error) outcome {
	o := outcomeOf(err)
	if err == nil && got.TTL <= 0 {
		o.word = hint
	}
	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		o.failed = false
	}
	return o
}

// errorType maps err to one of a few words.
func errorType(err error) string {
	var invalid *backend.InvalidError
	var typed backend.TypedError
	switch {
	case err == nil:
		return ok
	case errors.Is(err, backend.ErrLost):
		return "lost"
	case errors.As(err, &invalid):
		return "invalid"
	case errors.Is(err, mutex.ErrClosed):
		return "closed"
	case errors.Is(err, context.Canceled):
		return canceled
	case errors.Is(err, context.DeadlineExceeded):
		return "deadline"
	case errors.Is(err, backend.ErrHeld):
		return "held"
	case errors.As(err, &typed):
		return validText(typed.ErrorType())
	}
	return "unknown"
}

// failure returns the error.type, or "" if o is not a failure.
func (o outcome) failure() string {
	if o.failed {
		return o.word
	}
	return ""
}

// end puts the outcome on the span and ends it.
func (o outcome) end(span trace.Span) {
	if span.IsRecording() {
		span.SetAttributes(attrOutcome.String(o.word))
		if o.cause != "" {
			span.SetAttributes(attrCause.String(string(o.cause)))
		}
		if o.failed {
			span.SetAttributes(attrError.String(o.word))
			span.SetStatus(codes.Error, validText(o.err.Error()))
		}
	}
	span.End()
}
