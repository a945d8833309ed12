package telemetry_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

const (
	ms  = time.Millisecond
	ttl = 10 * time.Second
)

// fakeServer is a test double over a memory backend. It has a name.
type fakeServer struct {
	backendtest.Waiting
	name string
}

func newFakeServer(name string) *fakeServer {
	return &fakeServer{backendtest.Waiting{Double: backendtest.New(memory.New(nil))}, name}
}

func (s *fakeServer) Name() string { return s.name }

// owners returns the owners of all attempts.
func (s *fakeServer) owners() (all []string) {
	for _, c := range s.Calls(backendtest.Acquire, backendtest.Wait) {
		all = append(all, c.Lease.Owner)
	}
	return all
}

// stealKey releases the key without its holder's knowledge, and acquires it for another owner.
func (s *fakeServer) stealKey(t *testing.T) {
	t.Helper()
	all := s.owners()
	err := s.Inner.Release(t.Context(), backend.Lease{Key: "k", Owner: all[len(all)-1], TTL: ttl, Token: 1, Start: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Inner.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "thief", TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
}

// testRig is an instrumented session, with recorders for the spans and metrics that it exports.
type testRig struct {
	t              *testing.T
	server         *fakeServer
	spans          *tracetest.SpanRecorder
	metricReader   *sdkmetric.ManualReader
	tracerProvider trace.TracerProvider
	tel            *telemetry.Instrumentation
	session        *mutex.Session
	m              *mutex.Leased
}

// runWithRig runs f with a new testRig in a synctest bubble, and then checks that no owner was
// exported. The session does not renew if o is nil.
func runWithRig(t *testing.T, o *mutex.Options, f func(t *testing.T, r *testRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.startSession(r.tel.Middleware(r.server), o)
		f(t, r)
		r.wantNoOwnerExported()
	})
}

func newRig(t *testing.T, o *telemetry.Options) *testRig {
	t.Helper()
	r := &testRig{t: t, server: newFakeServer(""), spans: tracetest.NewSpanRecorder(), metricReader: sdkmetric.NewManualReader()}
	if o == nil {
		o = &telemetry.Options{}
	}
	r.tracerProvider = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(r.spans))
	o.TracerProvider = r.tracerProvider
	o.MeterProvider = sdkmetric.NewMeterProvider(sdkmetric.WithReader(r.metricReader))
	var err error
	if r.tel, err = telemetry.New(o); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *testRig) startSession(b backend.Backend, o *mutex.Options) {
	r.t.Helper()
	if o == nil {
		o = &mutex.Options{TTL: ttl, RenewEvery: -1}
	}
	var err error
	if r.session, err = mutex.NewSession(b, o); err != nil {
		r.t.Fatal(err)
	}
	r.m = r.session.Mutex("k")
}

// holdElsewhere holds the key in another process for d.
func (r *testRig) holdElsewhere(d time.Duration) {
	r.t.Helper()
	_, err := r.server.Inner.Acquire(r.t.Context(), backend.Lease{Key: "k", Owner: "stranger", TTL: d})
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *testRig) mustLock() {
	r.t.Helper()
	if err := r.m.Lock(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
}

// wantSpans compares the spans that have ended with want. Each entry has the form
//
//	name < parent ~ linked: duration, outcome, attributes that are set
//
// A failed span has "!" before the outcome.
func (r *testRig) wantSpans(want ...string) {
	r.t.Helper()
	synctest.Wait()
	var got []string
	for _, s := range r.spans.Ended() {
		got = append(got, r.describeSpan(s, r.spanNames()))
	}
	for _, s := range r.spans.Started() {
		stillHeld := s.Name() == "hold lock" && r.m != nil && r.m.Current() != nil
		if s.EndTime().IsZero() && !stillHeld {
			r.t.Errorf("the span %q has not ended", s.Name())
		}
	}
	slices.Sort(got) // spans that end at the same time come in any order
	slices.Sort(want)
	if !slices.Equal(got, want) {
		r.t.Errorf("spans:\n got %s\nwant %s", strings.Join(got, "\n     "), strings.Join(want, "\n     "))
	}
}

// spanNames returns the names of all started spans.
func (r *testRig) spanNames() map[trace.SpanID]string {
	names := map[trace.SpanID]string{}
	for _, s := range r.spans.Started() {
		names[s.SpanContext().SpanID()] = s.Name()
	}
	return names
}

// endedSpans returns the spans that have ended, by name, in order.
func (r *testRig) endedSpans() map[string][]sdktrace.ReadOnlySpan {
	synctest.Wait()
	all := map[string][]sdktrace.ReadOnlySpan{}
	for _, s := range r.spans.Ended() {
		all[s.Name()] = append(all[s.Name()], s)
	}
	return all
}

func (r *testRig) tracer() trace.Tracer { return r.tracerProvider.Tracer("test") }

func (r *testRig) describeSpan(s sdktrace.ReadOnlySpan, names map[trace.SpanID]string) string {
	line := s.Name()
	if s.Parent().IsValid() {
		line += " < " + names[s.Parent().SpanID()]
	}
	for _, l := range s.Links() {
		line += " ~ " + names[l.SpanContext.SpanID()]
	}
	line += fmt.Sprintf(": %v", s.EndTime().Sub(s.StartTime()))
	attrs := map[string]attribute.Value{}
	for _, kv := range s.Attributes() {
		attrs[string(kv.Key)] = kv.Value
	}
	outcome := attrs["distmutex.outcome"].AsString()
	failure, failed := attrs["error.type"]
	switch {
	case s.Status().Code == codes.Error && failed && failure.AsString() == outcome:
		outcome = "!" + outcome
	case s.Status().Code != codes.Unset || failed:
		r.t.Errorf("%s: status %v, error.type %q, outcome %q", s.Name(), s.Status(), failure.AsString(), outcome)
	}
	line += ", " + outcome
	for _, name := range []string{"token", "attempts", "try", "reader", "keys", "node", "holder.token", "lease.token", "cause", "reason"} {
		if v, ok := attrs["distmutex."+name]; ok && v != attribute.BoolValue(false) {
			line += fmt.Sprintf(", %s %v", name, v.AsInterface())
		}
	}
	if attrs["distmutex.key"].AsString() != "k" || s.SpanKind() != trace.SpanKindInternal || len(s.Events()) > 0 ||
		s.InstrumentationScope().Name != telemetry.ScopeName {
		r.t.Errorf("%s: key %q, kind %v, events %v, scope %v", s.Name(), attrs["distmutex.key"].AsString(), s.SpanKind(), s.Events(), s.InstrumentationScope())
	}
	return line
}

// wantNoOwnerExported fails if an owner, or a part of one, is in anything exported.
func (r *testRig) wantNoOwnerExported() {
	r.t.Helper()
	synctest.Wait()
	text := fmt.Sprintf("%+v", r.metrics())
	for _, s := range tracetest.SpanStubsFromReadOnlySpans(r.spans.Ended()) {
		text += fmt.Sprintf("%+v", s)
	}
	r.wantNoOwnerIn(text)
}

func (r *testRig) wantNoOwnerIn(text string) {
	r.t.Helper()
	owners := r.server.owners()
	if len(owners) == 0 && len(text) > 4000 {
		r.t.Error("no owner was seen: the check is blind")
	}
	for _, o := range owners {
		if strings.Contains(text, o[:12]) {
			r.t.Errorf("owner %s was exported", o)
		}
	}
}
