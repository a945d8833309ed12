package telemetry

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// minReportedWait is the shortest delay within the session that counts as a wait.
const minReportedWait = time.Millisecond

// lockCall is the tracing state of one Lock call: which holder blocked it, and which backend calls
// belong in its trace.
//
// A backend call can outlive the Lock that started it, and then serve the session's next caller. So
// a Lock that gives up ends the spans of its unfinished backend calls, and a Lock that waits
// without making a backend call still gets a wait span.
type lockCall struct {
	layer           *layer
	operation       *operation
	ctx             context.Context // the context with the Lock's span
	id              lockID
	leader          bool
	ctxEndedAtStart bool // the caller's context had ended before the Lock began
	hold            trackedHold

	mu           sync.Mutex
	blocker      *blockerRef // nil once the Lock is granted
	holder       *holder     // the first holder that blocked the Lock; see firstHolder
	grantedToken backend.Token

	// openSpans has the spans of the Acquires and Waits in progress, including the calls of nodes.
	openSpans []*trace.Span

	hasCallSpan bool // at least one backend call has got a span

	// untracedWaitStart is the beginning of a wait that no span shows yet, or zero if there is no
	// such wait.
	untracedWaitStart time.Time

	gaveUp bool
}

// newLockCall begins to track a Lock. The caller must call end later.
func (l *layer) newLockCall(ctx context.Context, o *operation, e mutex.Event) *lockCall {
	id := lockID{e.Key, e.Slots}
	return &lockCall{
		layer: l, operation: o, ctx: ctx, id: id, leader: e.Leader, ctxEndedAtStart: ctx.Err() != nil,
		blocker: l.contention.beginLock(id, e.Reader), untracedWaitStart: o.begun,
	}
}

func (c *lockCall) isSemaphore() bool { return c.id.slots > 0 }

// wantsKey reports whether key is the lock itself or one of its slots, rather than an auxiliary
// lock.
func (c *lockCall) wantsKey(key string) bool {
	if !c.isSemaphore() {
		return key == c.id.key
	}
	slot, err := strconv.Atoi(strings.TrimPrefix(key, c.id.key+"#"))
	return err == nil && slot < c.id.slots
}

// beginCall notes that a call of the backend begins, and reports whether the call gets a span. Only
// the first call of a semaphore gets a span, since a semaphore makes several calls for each slot.
func (c *lockCall) beginCall(v *callKind) (shown bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	behind := c.firstHolder()
	switch {
	case !c.operation.spanRecorded, c.isSemaphore() && c.hasCallSpan:
		return false
	case !v.canGrant():
		// This request may be caused by a later user call, so don't count it against this Lock's
		// span budget. beginBackendCall uses the budget in the request's context.
		return true
	case c.gaveUp:
		return false
	case !c.operation.budget.TakeCall():
		// The span budget is used up, so a single wait span will cover all further calls.
		if c.untracedWaitStart.IsZero() {
			c.untracedWaitStart = time.Now()
		}
		return false
	}
	c.hasCallSpan = true
	if behind != nil {
		c.addWaitSpan(outcome{name: outcomeHint})
	}
	c.untracedWaitStart = time.Time{}
	return true
}

func (c *lockCall) hasGivenUp() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.gaveUp
}

// adoptSpan hands the span of an Acquire or a Wait to the Lock call. If the Lock gives up before
// disownSpan is called, the Lock ends the span.
func (c *lockCall) adoptSpan(span *trace.Span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.openSpans = append(c.openSpans, span)
	if c.gaveUp {
		c.endOpenSpans()
	}
}

// disownSpan undoes adoptSpan, and reports whether the span is still open. If so, the caller has to
// end it.
func (c *lockCall) disownSpan(span *trace.Span) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.Index(c.openSpans, span)
	if i < 0 {
		return false
	}
	c.openSpans = slices.Delete(c.openSpans, i, i+1)
	if c.isSemaphore() && c.untracedWaitStart.IsZero() {
		c.untracedWaitStart = time.Now()
	}
	return true
}

// noteAnswer records the end of an Acquire or a Wait. If the call was refused because the lock is
// held, the argument by is the holder. Otherwise it is nil.
func (c *lockCall) noteAnswer(failed bool, by *holder) {
	if by != nil {
		c.noteRefusal(by)
	}
	if c.operation.try {
		by = nil // a refused TryLock does not go on waiting
	}
	c.layer.contention.endRequest(c.id, failed, by)
}

func (c *lockCall) noteRefusal(by *holder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.holder != nil && c.holder.isKnown() {
		return
	}
	c.holder = by
	if c.blocker == nil {
		return
	}
	// If the store has not identified the holder, as happens with readers, fall back on a holder
	// that locked through this layer.
	if local := c.blocker.Load(); local != nil && !by.isKnown() {
		c.holder = local
	}
}

// noteGrant records that the Lock has been granted. It stops tracking blockers, so that the Lock's
// own hold does not count as its blocker.
func (c *lockCall) noteGrant(token backend.Token) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.firstHolder()
	c.blocker = nil
	c.grantedToken = token
}

// end records which holder blocked the Lock, and returns out with its cause filled in.
func (c *lockCall) end(out outcome) outcome {
	unanswered := c.layer.contention.endLock(c.id)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.firstHolder() == nil && c.blocker != nil && errors.Is(out.err, backend.ErrHeld) {
		c.holder = c.blocker.Load()
	}
	out.cause = c.causeOf(out, unanswered)
	if c.ctxEndedAtStart && out.cause == "" && errors.Is(out.err, context.DeadlineExceeded) {
		out.failed = false // the store was not asked, so no alert may blame it
	}
	if out.cause == causeBlocked && c.holder == nil {
		c.holder = c.layer.contention.lostHolder(c.id)
	}
	if c.operation.metricsEnabled {
		c.measureStall(out)
	}
	if !c.operation.spanRecorded {
		return out
	}
	if out.err != nil && c.ctx.Err() != nil {
		c.gaveUp = true
		c.endOpenSpans()
	}
	if c.holder != nil || out.cause == causeBlocked {
		c.addWaitSpan(outcome{name: out.name})
	}
	return out
}

// hasWaited reports whether a holder has blocked the Lock.
func (c *lockCall) hasWaited() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.holder != nil
}

// addHolderToSpan adds the token of the first blocking holder, and a link to that holder, to the
// Lock's span.
func (c *lockCall) addHolderToSpan(span trace.Span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.holder == nil {
		return
	}
	if c.holder.token != 0 && !c.operation.try {
		span.SetAttributes(attrHolder.Int64(int64(c.holder.token)))
	}
	if c.holder.lockSpan.IsValid() {
		span.AddLink(trace.Link{SpanContext: c.holder.lockSpan})
	}
}

// The caller of each method below must hold c.mu.

// firstHolder returns the first hold that the Lock has waited for so far, or nil.
func (c *lockCall) firstHolder() *holder {
	if c.holder == nil && c.blocker != nil && time.Since(c.operation.begun) >= minReportedWait {
		c.holder = c.blocker.Load()
	}
	return c.holder
}

// causeOf returns causeBlocked if the Lock gave up because of a holder, causeUnavailable if it gave
// up because of the store, and otherwise "". The error alone does not show the cause. While one
// goroutine waits for an unresponsive store, the session's callers that are queued behind it get
// ErrHeld too.
func (c *lockCall) causeOf(out outcome, unanswered bool) errorCause {
	if out.err == nil || out.cause != "" || c.ctxEndedAtStart {
		return out.cause
	}
	held := errors.Is(out.err, backend.ErrHeld)
	timedOut := errors.Is(out.err, context.DeadlineExceeded)
	cutShort := timedOut || errors.Is(out.err, context.Canceled)
	contended := c.holder != nil || held && !unanswered
	expectsHolder := c.operation.try || c.leader
	switch {
	case !contended && timedOut:
		return causeUnavailable
	case expectsHolder, errors.Is(out.err, mutex.ErrClosed):
		return ""
	case contended && (held || cutShort):
		return causeBlocked
	}
	return ""
}

func (c *lockCall) measureStall(out outcome) {
	id := stallID{c.id, c.operation.reader}
	if out.err == nil {
		c.layer.stalls.end(id)
	}
	if out.cause != causeBlocked {
		return
	}
	var token backend.Token
	// Ignore the token of a semaphore. A new token may just belong to another slot, so it does not
	// show that the holder has changed.
	if c.holder != nil && !c.isSemaphore() {
		token = c.holder.leaseToken
	}
	m := c.layer.tel.meters
	m.recordDuration(c.ctx, m.stall, c.layer.stalls.extend(id, token), metricLabels{key: c.id.key})
}

func (c *lockCall) endOpenSpans() {
	for _, span := range c.openSpans {
		outcome{name: errorType(c.ctx.Err())}.endSpan(*span)
	}
	c.openSpans = nil
}

// addWaitSpan adds a span for the wait that ends now, unless the span of a backend call already
// covers that wait.
func (c *lockCall) addWaitSpan(out outcome) {
	if c.operation.try || c.untracedWaitStart.IsZero() || time.Since(c.untracedWaitStart) < minReportedWait {
		return
	}
	if !c.operation.budget.TakeWait() {
		return
	}
	_, span := c.layer.startSpan(c.ctx, waitCall.spanName, c.id.key, trace.WithTimestamp(c.untracedWaitStart))
	if c.grantedToken != 0 {
		span.SetAttributes(attrToken.Int64(int64(c.grantedToken)))
	}
	out.endSpan(span)
}
