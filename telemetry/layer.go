package telemetry

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/spanbudget"
	"github.com/distmutex/distmutex/mutex"
)

// layer measures the calls of one backend.
type layer struct {
	t    *Instrumentation
	next mutex.Observer // the observer below; nil if there is none
	node string         // the name of the backend, if it is a backend.Namer

	contention contention
	stalls     stalls
}

// observing is a layer that is also an observer.
type observing struct {
	_ bypass.Safe
	*backend.Stack
	mutex.Observer
	inner backend.Backend
}

func (o *observing) Unwrap() backend.Backend { return o.inner }

// waiting is observing with the Wait of its hooks.
type waiting struct {
	_ bypass.Safe
	*observing
	backend.Waiter
}

// errPanicked is the outcome of a call of the backend that did not return.
var errPanicked = errors.New("the backend panicked")

// around measures the calls that have a verb. A batch is one attempt, under its first key.
func (l *layer) around(ctx context.Context, of backend.Call) (r backend.Reply, err error) {
	v := verbs[of.Op]
	switch {
	case v == nil:
		return of.Next(ctx)
	case of.Wait:
		v = wait
	case of.Batch:
		v = batch
	}
	traced, c := l.call(ctx, v, of)
	err = errPanicked
	defer func() { c.end(traced, of.Token(), r, err) }()
	return of.Next(lazy.Keep(ctx, traced))
}

// verb is a method of the backend.
type verb struct {
	name string
	span string
	part mutex.Op // within this operation, the call has no span of its own
}

var (
	acquire = &verb{"acquire", "acquire attempt", ""}
	renew   = &verb{"renew", "renew attempt", mutex.OpRenew}
	park    = &verb{"park", "park attempt", mutex.OpRenew}
	release = &verb{"release", "release attempt", mutex.OpUnlock}
	wait    = &verb{"wait", "wait", ""}
	batch   = &verb{"acquire", "acquire batch", ""}
)

// grants reports whether a call can get a lock.
func (v *verb) grants() bool { return v == acquire || v == wait || v == batch }

var verbs = map[backend.Op]*verb{backend.OpAcquire: acquire, backend.OpRenew: renew, backend.OpPark: park, backend.OpRelease: release}

// call is one call of the backend. Only l and verb are set unless it is measured.
type call struct {
	l     *layer
	of    *operation // the operation that makes the call, or nil
	verb  *verb
	keys  []string
	span  *trace.Span // a pointer, since spans need not be comparable
	owner *lockCall   // has adopted the span; or nil
	begun time.Time
}

// above is what the layer of a session tells the layers of a quorum's nodes about a call of a Lock.
type above struct {
	lock   *lockCall
	hidden bool // the call has no span, so its parts get none
}

type aboveKey struct{}

// call begins to measure a call of the backend.
func (l *layer) call(ctx context.Context, v *verb, of backend.Call) (context.Context, call) {
	c := call{l: l, verb: v}
	tracing := l.t.tracing()
	measured := l.node != "" && v != wait && l.t.meters.node.Enabled(ctx)
	if !tracing && !measured && !l.t.meters.enabled(ctx) {
		return ctx, c
	}
	if measured {
		c.begun = time.Now()
	}
	c.keys = of.Keys()
	if c.of = l.operation(ctx); c.of != nil && v == acquire {
		c.of.attempts.Add(1)
	}
	if c.asksForLock() {
		l.contention.ask(c.of.lock.id, v)
	}

	var a above
	switch {
	case c.of == nil:
		a, _ = ctx.Value(aboveKey{}).(above)
		if a.lock != nil && v.grants() && a.lock.hasGivenUp() {
			a.hidden = true
		}
	case c.of.lock == nil:
		// An operation that is not recorded gets no child spans.
		a.hidden = c.of.op == v.part || !c.of.recorded
	default:
		a = above{lock: c.of.lock, hidden: !c.of.lock.beginCall(v)}
		if c.of.recorded || c.of.late != nil {
			ctx = context.WithValue(ctx, aboveKey{}, a)
		}
	}
	if !tracing || a.hidden {
		return ctx, c
	}
	if !c.asksForLock() { // otherwise beginCall has asked the budget
		var budget *spanbudget.Budget
		ctx, budget = spanbudget.Of(ctx)
		if !budget.TakeCall() {
			return ctx, c
		}
	}
	c.span = new(trace.Span)
	ctx, *c.span = l.span(ctx, v.span, strings.Clone(c.keys[0])) // the span is exported after the call
	if v == batch {
		(*c.span).SetAttributes(attrKeys.Int(len(c.keys)))
	}
	if a.lock != nil && v.grants() {
		c.owner = a.lock
		c.owner.adopt(c.span)
	}
	return ctx, c
}

// asksForLock reports whether this is an Acquire or a Wait of a Lock.
func (c call) asksForLock() bool { return c.of != nil && c.of.lock != nil && c.verb.grants() }

// refusedBy returns the holder that has refused an Acquire of the lock, or nil.
func (c call) refusedBy(r backend.Reply, err error) *holder {
	results := r.Results()
	if c.verb == acquire {
		results = []backend.Result{{Lease: r.Lease(), Err: err}}
	}
	for i, result := range results[:min(len(results), len(c.keys))] {
		if errors.Is(result.Err, backend.ErrHeld) && c.of.lock.wants(c.keys[i]) {
			return c.l.t.holderOf(c.keys[i], result.Lease)
		}
	}
	return nil
}

// span starts a span with the key and the node, and marks that of a reader.
func (l *layer) span(ctx context.Context, name, key string, more ...trace.SpanStartOption) (context.Context, trace.Span) {
	attrs := append(make([]attribute.KeyValue, 0, 2), attrKey.String(validText(key)))
	if l.node != "" {
		attrs = append(attrs, attrNode.String(l.node))
	}
	if reads(ctx) {
		attrs = append(attrs, attrReader.Bool(true))
	}
	opts := []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindInternal), trace.WithAttributes(attrs...)}
	ctx, span := l.t.tracer.Start(ctx, name, append(opts, more...)...)
	l.t.noteIdle(span)
	return ctx, span
}

// end records the outcome of a call that was made with token.
func (c call) end(ctx context.Context, token backend.Token, r backend.Reply, err error) {
	granted := err == nil && r.Lease().TTL > 0
	declined := (c.verb == park || c.verb == batch) && errors.Is(err, errors.ErrUnsupported) // the caller makes other calls
	if c.of != nil && (c.verb == wait && granted || c.verb == batch && !declined) {
		c.of.attempts.Add(1) // no Acquire follows
	}
	if c.begun.IsZero() && c.span == nil && !c.asksForLock() {
		return
	}
	o := outcomeOf(worstOf(r.Results(), err))
	switch {
	case declined:
		o = outcome{word: "unsupported"}
	case c.verb == wait:
		o = waited(ctx, r.Lease(), err)
	case !c.begun.IsZero():
		c.l.t.meters.took(ctx, c.l.t.meters.node, time.Since(c.begun),
			labels{verb: c.verb.name, node: c.l.node, outcome: o.word, failure: o.failure()})
	}
	var by *holder
	if c.asksForLock() {
		by = c.refusedBy(r, err)
		c.of.lock.answered(o.failed, by)
	}
	if c.span == nil || c.owner != nil && !c.owner.disown(c.span) {
		return
	}
	span := *c.span
	if by != nil && by.token != 0 {
		span.SetAttributes(attrHolder.Int64(int64(by.token)))
	}
	if granted {
		token = r.Lease().Token
	} else if c.verb == acquire || c.verb == wait {
		token = 0 // it was only a floor
	}
	if token != 0 && span.IsRecording() && !reads(ctx) { // that of a reader fences nothing
		span.SetAttributes(attrToken.Int64(int64(token)))
	}
	o.end(span)
}

// worstOf returns the error that stands for a batch: its first failure, or else a refusal, or nil.
func worstOf(results []backend.Result, err error) error {
	for _, r := range results {
		if r.Err != nil && !errors.Is(r.Err, backend.ErrHeld) {
			return r.Err
		}
		err = cmp.Or(err, r.Err)
	}
	return err
}
