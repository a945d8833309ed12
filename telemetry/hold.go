package telemetry

import (
	"container/list"
	"context"
	"sync"

	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// trackedHold is the tracing state of everything that one Lock call has acquired: a single key, or
// several slots of a semaphore. They share one "hold lock" span.
type trackedHold struct {
	callerSpan trace.Span

	mu    sync.Mutex
	span  trace.Span          // nil if the hold has no span
	parts map[string]holdPart // the parts that have not ended, by key

	// untracedSlots contains the semaphore slots that get no spans, because the Lock had reached
	// its limit of spans. An entry stays after its slot is released or lost.
	untracedSlots map[string]bool

	endReason mutex.Reason
	lossErr   error
}

// holdPart is one key of a hold.
type holdPart struct {
	lease   leaseID
	holder  *holder
	element *list.Element // the argument for contentionTracker.removeHold
	isLong  bool          // distmutex.held counts the part as a long hold
}

// leaseID identifies a hold by its key and the token that the store reports with ErrHeld.
type leaseID struct {
	key   string
	token backend.Token
}

// holderOf identifies the holder of key from the lease that came with ErrHeld. If that holder was
// traced in this process, the result includes its span.
func (t *Instrumentation) holderOf(key string, refusal backend.Lease) *holder {
	// If readers hold the key, return a holder without a token. No span records a reader's token,
	// so the token would not help to find the holder.
	if refusal.Shared {
		return new(holder)
	}
	if local, ok := t.holders.Load(leaseID{key, refusal.Token}); ok {
		return local.(*holder)
	}
	return &holder{token: refusal.Token, leaseToken: refusal.Token}
}

func (l *layer) onAcquired(ctx context.Context, e mutex.Event) {
	o := l.lockOperation(e)
	if o == nil {
		return
	}
	o.lock.noteGrant(e.Token)
	if e.Token != 0 && o.spanRecorded {
		o.span.SetAttributes(attrToken.Int64(int64(e.Token)))
		if e.LeaseToken > e.Token {
			o.span.SetAttributes(attrLease.Int64(int64(e.LeaseToken)))
		}
	}
	if o.metricsEnabled {
		l.tel.meters.addCount(ctx, l.tel.meters.held, 1, e.Key)
	}

	p := holdPart{
		lease:  leaseID{e.Key, e.LeaseToken},
		holder: &holder{token: e.Token, leaseToken: e.LeaseToken, lockSpan: o.span.SpanContext()},
	}
	p.element = l.contention.addHold(o.lock.id, localHold{p.holder, e.Reader})
	if e.LeaseToken != 0 && o.spanRecorded {
		l.tel.holders.Store(p.lease, p.holder)
	}
	h := &o.lock.hold
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.parts == nil {
		h.parts = make(map[string]holdPart)
	}
	isFurtherSlot := len(h.parts) > 0
	if isFurtherSlot && o.budget != nil && !o.budget.TakeKey() {
		if h.untracedSlots == nil {
			h.untracedSlots = make(map[string]bool)
		}
		h.untracedSlots[e.Key] = true
	}
	h.parts[e.Key] = p
	if !o.spanRecorded || o.lock.leader {
		return
	}
	if h.span == nil {
		// Make the hold's span a child of the caller's span, if there is one. Otherwise the Lock's
		// span is the root of the trace.
		if h.callerSpan.SpanContext().IsValid() {
			ctx = trace.ContextWithSpan(ctx, h.callerSpan)
		}
		_, h.span = l.startSpan(ctx, "hold lock", o.lock.id.key)
	}
	if e.Token != 0 {
		h.span.SetAttributes(attrToken.Int64(int64(e.Token)))
	}
}

// onLongHold moves a hold whose holder may hang to a series of its own in distmutex.held, where an
// alert finds it until it ends.
func (l *layer) onLongHold(ctx context.Context, e mutex.Event) {
	o := l.lockOperation(e)
	if o == nil || !o.metricsEnabled {
		return
	}
	h := &o.lock.hold
	h.mu.Lock()
	defer h.mu.Unlock()
	if p, lasts := h.parts[e.Key]; lasts {
		p.isLong = true
		h.parts[e.Key] = p
		l.tel.meters.addLongHolds(ctx, 1, e.Key)
	}
}

func (h *trackedHold) isUntraced(key string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.untracedSlots[key]
}

// onHoldEnded records the end of a hold. The caller must call the returned function with the error
// that describes the loss, or with nil if the hold was not lost. onHoldEnded returns nil if the
// hold was not measured.
func (l *layer) onHoldEnded(ctx context.Context, e mutex.Event) func(error) {
	o := l.lockOperation(e)
	if o == nil {
		return nil
	}
	if o.metricsEnabled {
		m, why := l.tel.meters, metricLabels{key: e.Key, reason: string(e.Why)}
		m.addCount(ctx, m.held, -1, e.Key)
		m.recordDuration(ctx, m.hold, e.Held, why)
		if e.Why != mutex.Unlocked {
			m.lost.Add(ctx, 1, m.optionsFor(why).add...)
		}
	}
	// Copy the fields. Capturing e would move it to the heap, even while nothing is recorded.
	key, why := e.Key, e.Why
	return func(loss error) {
		if p, ok := o.lock.hold.endPart(key, why, loss); ok {
			if p.isLong {
				l.tel.meters.addLongHolds(ctx, -1, key)
			}
			l.contention.removeHold(o.lock.id, p.element, loss != nil)
			// Delete only this hold's entry: another goroutine may have taken over the lease.
			l.tel.holders.CompareAndDelete(p.lease, p.holder)
		}
	}
}

// endPart removes and returns the part for key. Removing the last part ends the hold's span. If the
// loss of one part caused the loss of others, the span shows the original loss.
func (h *trackedHold) endPart(key string, why mutex.Reason, loss error) (_ holdPart, found bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p, found := h.parts[key]
	delete(h.parts, key)
	if h.lossErr == nil || h.endReason == mutex.Together && loss != nil {
		h.endReason = why
		h.lossErr = loss
	}
	if len(h.parts) == 0 && h.span != nil {
		h.span.SetAttributes(attrReason.String(string(h.endReason)))
		outcomeOf(h.lossErr).endSpan(h.span)
	}
	return p, found
}
