package telemetry

import (
	"cmp"
	"context"
	"reflect"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"
	metricnoop "go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/nilcheck"
	"github.com/distmutex/distmutex/mutex"
)

// ScopeName is the instrumentation scope of all spans and metrics.
const ScopeName = "github.com/distmutex/distmutex/telemetry"

// Options are the settings of an Instrumentation. Nil and zero values select the defaults.
type Options struct {
	// TracerProvider and MeterProvider receive the spans and the metrics. Nil
	// selects the global provider of package otel, which may be set later. To use
	// only one of the two, pass a noop provider for the other.
	TracerProvider trace.TracerProvider
	MeterProvider  metric.MeterProvider

	// KeyOnMetrics adds the lock's key to metrics as an attribute, as on spans. Set it only in
	// programs with few keys: about 280 reach the SDK's default limit of 2,000 series for each
	// instrument. Further series lose their attributes, so alerts can't tell their causes apart.
	KeyOnMetrics bool

	// KeySeparators, if not empty, gives metrics only the first part of the key, whatever
	// KeyOnMetrics says. With "/:", both order/17 and order:17 count as "order". Spans keep the
	// whole key.
	//
	// Each character is a separator, and so is the # before a semaphore's slot. Leading separators
	// are skipped. A key without a separator stays whole. No key should begin with an ID or a
	// tenant: about 280 first parts reach the SDK's limit on series, as described for KeyOnMetrics.
	KeySeparators string
}

// Instrumentation measures locks. It is safe for concurrent use, by any number of
// backends.
type Instrumentation struct {
	tracer           trace.Tracer
	noTraces         bool // the TracerProvider is a noop
	noMetrics        bool // the MeterProvider is a noop
	usesGlobalTracer bool // the global provider may lack an SDK

	// providerWithoutSDK is a global provider that turned out to have no SDK.
	providerWithoutSDK atomic.Pointer[trace.TracerProvider]

	meters *meters

	// holders maps leaseID to *holder, for the traced holds of all layers.
	holders *sync.Map
}

// New creates the instruments. It returns an error if the MeterProvider fails to create them, and a
// *backend.InvalidError if a provider is a nil pointer.
func New(o *Options) (*Instrumentation, error) {
	opts := *cmp.Or(o, &Options{})
	for field, provider := range map[string]any{"TracerProvider": opts.TracerProvider, "MeterProvider": opts.MeterProvider} {
		if provider != nil && nilcheck.IsNil(provider) {
			return nil, &backend.InvalidError{Field: field, Reason: "is a nil pointer"}
		}
	}
	t := &Instrumentation{usesGlobalTracer: opts.TracerProvider == nil, holders: new(sync.Map)}
	_, t.noTraces = opts.TracerProvider.(noop.TracerProvider)
	opts.MeterProvider = cmp.Or(opts.MeterProvider, otel.GetMeterProvider())
	_, t.noMetrics = opts.MeterProvider.(metricnoop.MeterProvider)
	t.tracer = cmp.Or(opts.TracerProvider, otel.GetTracerProvider()).Tracer(ScopeName)
	var err error
	t.meters, err = newMeters(opts.MeterProvider.Meter(ScopeName), &opts)
	if err != nil {
		return nil, err
	}
	if t.meters.enabled(context.Background()) && !t.meters.wholeKey {
		t.meters.initCounters(context.Background(), "")
	}
	return t, nil
}

// Middleware returns a layer that measures b. The layer is a mutex.Observer: a session reports
// waits, holds and losses to the layer, which passes them on to any observer below. The layer
// offers Wait and batches if b does.
//
// If b is a node of a quorum, the layer measures the node's calls under the node's name; see the
// package documentation. If both providers are noops, Middleware returns b.
func (t *Instrumentation) Middleware(b backend.Backend) backend.Backend {
	if t.noTraces && t.noMetrics {
		return b
	}
	l := &layer{tel: t}
	l.contention.locks = make(map[lockID]*lockState)
	l.contention.lostHolders = make(map[lockID]*holder)
	l.stalls.byID = make(map[stallID]stall)
	l.next, _ = backend.As[mutex.Observer](b)
	if named, ok := backend.As[backend.Namer](b); ok {
		l.node = escapeInvalidUTF8(named.Name())
	}
	measured := backend.NewLayer(backend.Hooks{Around: l.around})(b)
	o := &observerLayer{Stack: backend.Resolve(measured), Observer: l, inner: b}
	if w, ok := measured.(backend.Waiter); ok {
		return &waitingObserverLayer{observerLayer: o, Waiter: w}
	}
	return o
}

// OnNode updates the metric distmutex.node.aside, which counts the nodes that a quorum currently
// leaves out. Pass it as quorum.Options.OnNode.
func (t *Instrumentation) OnNode(s backend.NodeState) {
	// Add 1 or -1, so that the sum is right even if changes come from several quorums or out of order.
	by := int64(-1)
	if s.Aside {
		by = 1
	}
	t.meters.nodesSetAside.Add(context.Background(), by, t.meters.optionsFor(metricLabels{node: escapeInvalidUTF8(s.Name)}).add...)
}

// isTracing reports whether spans may be recorded. Callers check it first because starting a span,
// even without an SDK, costs more than all the rest of the layer.
func (t *Instrumentation) isTracing() bool {
	if !t.usesGlobalTracer {
		return !t.noTraces
	}
	idle := t.providerWithoutSDK.Load()
	return idle == nil || *idle != otel.GetTracerProvider()
}

// noteMissingSDK checks whether span has an invalid SpanContext. If so, it records that the global
// provider has no SDK, and isTracing then returns false. An SDK would give even an unrecorded span
// a valid SpanContext.
func (t *Instrumentation) noteMissingSDK(span trace.Span) {
	if !t.usesGlobalTracer || span.SpanContext().IsValid() {
		return
	}
	if p := otel.GetTracerProvider(); reflect.ValueOf(p).Comparable() {
		t.providerWithoutSDK.Store(&p)
	}
}
