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

// shortestWait is the time from which a delay within the session counts as a wait.
const shortestWait = time.Millisecond

// lockCall is what the operation of a Lock knows beyond any other: who blocked it, and which calls of the
// backend belong in its trace.
//
// A call can outlive its Lock, and serve the session's next caller. So a Lock that gives up ends the spans
// of its calls, and a Lock that waits without a call of its own gets a wait span all the same.
type lockCall struct {
	l       *layer
	o       *operation
	ctx     context.Context // has the Lock's span
	id      lockID
	leader  bool
	expired bool // the caller's context had ended before the Lock began
	hold    hold

	mu        sync.Mutex
	blocker   *blocker      // nil once the Lock is granted
	holder    *holder       // the first in its way; see firstHolder
	token     backend.Token // of the grant
	open      []*trace.Span // of the Acquires and Waits under way, also those of nodes
	hasCall   bool          // a call has got a span
	idleSince time.Time     // the beginning of a wait that no span shows; or zero
	gaveUp    bool
}

// newLockCall begins to follow a Lock. end has to be called.
func (l *layer) newLockCall(ctx context.Context, o *operation, e mutex.Event) *lockCall {
	id := lockID{e.Key, e.Slots}
	return &lockCall{
		l: l, o: o, ctx: ctx, id: id, leader: e.Leader, expired: ctx.Err() != nil,
		blocker: l.contention.enter(id, e.Reader), idleSince: o.begun,
	}
}

func (c *lockCall) isSemaphore() bool { return c.id.slots > 0 }

// wants reports whether key is the lock or one of its slots, and no auxiliary lock.
func (c *lockCall) wants(key string) bool {
	if !c.isSemaphore() {
		return key == c.id.key
	}
	slot, err := strconv.Atoi(strings.TrimPrefix(key, c.id.key+"#"))
	return err == nil && slot < c.id.slots
}

// beginCall notes that a call of the backend begins, and reports whether it gets a span. Of a semaphore only
// the first does, since it makes several for each slot.
func (c *lockCall) beginCall(v *verb) (shown bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	behind := c.firstHolder()
	switch {
	case !c.o.recorded, c.isSemaphore() && c.hasCall:
		return false
	case !v.grants():
		return true // it may be the work of a later call, so the layer asks the budget of its context
	case c.gaveUp:
		return false
	case !c.o.budget.TakeCall():
		if c.idleSince.IsZero() { // one wait span stands for all further calls
			c.idleSince = time.Now()
		}
		return false
	}
	c.hasCall = true
	if behind != nil {
		c.showWait(outcome{word: hint})
	}
	c.idleSince = time.Time{}
	return true
}

func (c *lockCall) hasGivenUp() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.gaveUp
}

// adopt has the span of an Acquire or a Wait end when the Lock gives up, unless disown comes first.
func (c *lockCall) adopt(span *trace.Span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open = append(c.open, span)
	if c.gaveUp {
		c.endCalls()
	}
}

// disown reports whether the span is still open. The caller then has to end it.
func (c *lockCall) disown(span *trace.Span) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.Index(c.open, span)
	if i < 0 {
		return false
	}
	c.open = slices.Delete(c.open, i, i+1)
	if c.isSemaphore() && c.idleSince.IsZero() {
		c.idleSince = time.Now()
	}
	return true
}

// answered notes the end of an Acquire or a Wait. by is the holder that has refused it, or nil.
func (c *lockCall) answered(failed bool, by *holder) {
	if by != nil {
		c.refused(by)
	}
	if c.o.try {
		by = nil // nobody waits behind a try
	}
	c.l.contention.answered(c.id, failed, by)
}

func (c *lockCall) refused(by *holder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.holder != nil && c.holder.isKnown() {
		return
	}
	c.holder = by
	if c.blocker == nil {
		return
	}
	// The store does not name readers, but the layer knows its own.
	if local := c.blocker.Load(); local != nil && !by.isKnown() {
		c.holder = local
	}
}

// granted notes that the Lock has a hold, which must not count as one in its own way.
func (c *lockCall) granted(token backend.Token) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.firstHolder()
	c.blocker = nil
	c.token = token
}

// end records who was in the Lock's way, and returns out with its cause.
func (c *lockCall) end(out outcome) outcome {
	unanswered := c.l.contention.leave(c.id)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.firstHolder() == nil && c.blocker != nil && errors.Is(out.err, backend.ErrHeld) {
		c.holder = c.blocker.Load()
	}
	out.cause = c.causeOf(out, unanswered)
	if out.cause == blocked && c.holder == nil {
		c.holder = c.l.contention.lostHolder(c.id)
	}
	if c.o.metrics {
		c.measureStall(out)
	}
	if !c.o.recorded {
		return out
	}
	if out.err != nil && c.ctx.Err() != nil {
		c.gaveUp = true
		c.endCalls()
	}
	if c.holder != nil || out.cause == blocked {
		c.showWait(outcome{word: out.word})
	}
	return out
}

// hasWaited reports whether a holder was in the Lock's way.
func (c *lockCall) hasWaited() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.holder != nil
}

// showHolder names the first holder in the Lock's way on the Lock's span.
func (c *lockCall) showHolder(span trace.Span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.holder == nil {
		return
	}
	if c.holder.token != 0 && !c.o.try {
		span.SetAttributes(attrHolder.Int64(int64(c.holder.token)))
	}
	if c.holder.span.IsValid() {
		span.AddLink(trace.Link{SpanContext: c.holder.span})
	}
}

// The methods below expect mu locked.

// firstHolder returns the first hold that the Lock has waited for so far, or nil.
func (c *lockCall) firstHolder() *holder {
	if c.holder == nil && c.blocker != nil && time.Since(c.o.begun) >= shortestWait {
		c.holder = c.blocker.Load()
	}
	return c.holder
}

// causeOf says whether the lock or the store has made the caller give up. The error alone does not: a
// session also returns ErrHeld to callers behind a goroutine that waits for a silent store.
func (c *lockCall) causeOf(out outcome, unanswered bool) cause {
	if out.err == nil || out.cause != "" || c.expired {
		return out.cause
	}
	held := errors.Is(out.err, backend.ErrHeld)
	timedOut := errors.Is(out.err, context.DeadlineExceeded)
	cutShort := timedOut || errors.Is(out.err, context.Canceled)
	contended := c.holder != nil || held && !unanswered
	expectsHolder := c.o.try || c.leader
	switch {
	case !contended && timedOut:
		return unavailable
	case expectsHolder, errors.Is(out.err, mutex.ErrClosed):
		return ""
	case contended && (held || cutShort):
		return blocked
	}
	return ""
}

func (c *lockCall) measureStall(out outcome) {
	id := stallID{c.id, c.o.reader}
	if out.err == nil {
		c.l.stalls.end(id)
	}
	if out.cause != blocked {
		return
	}
	var token backend.Token
	if c.holder != nil && !c.isSemaphore() { // another token may be another slot's
		token = c.holder.lease
	}
	m := c.l.t.meters
	m.took(c.ctx, m.stall, c.l.stalls.extend(id, token), labels{key: c.id.key})
}

func (c *lockCall) endCalls() {
	for _, span := range c.open {
		outcome{word: errorType(c.ctx.Err())}.end(*span)
	}
	c.open = nil
}

// showWait adds a span for the wait that ends now, unless a call shows it.
func (c *lockCall) showWait(out outcome) {
	if c.o.try || c.idleSince.IsZero() || time.Since(c.idleSince) < shortestWait {
		return
	}
	if !c.o.budget.TakeWait() {
		return
	}
	_, span := c.l.span(c.ctx, wait.span, c.id.key, trace.WithTimestamp(c.idleSince))
	if c.token != 0 {
		span.SetAttributes(attrToken.Int64(int64(c.token)))
	}
	out.end(span)
}
