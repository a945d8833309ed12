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

// server is a double of a backend in memory, with a name.
type server struct {
	backendtest.Waiting
	name string
}

func newServer(name string) *server {
	return &server{backendtest.Waiting{Double: backendtest.New(memory.New(nil))}, name}
}

func (s *server) Name() string { return s.name }

// owners returns the owners of all attempts.
func (s *server) owners() (all []string) {
	for _, c := range s.Calls(backendtest.Acquire, backendtest.Wait) {
		all = append(all, c.Lease.Owner)
	}
	return all
}

// steal frees the key under its holder and takes it.
func (s *server) steal(t *testing.T) {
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

// rig is a measured session and all that is exported of it.
type rig struct {
	t       *testing.T
	server  *server
	spans   *tracetest.SpanRecorder
	reader  *sdkmetric.ManualReader
	traces  trace.TracerProvider
	tel     *telemetry.Instrumentation
	session *mutex.Session
	m       *mutex.Leased
}

// bubble runs f on a rig in a synctest bubble. Whatever f does, no owner may be
// exported. The session does not renew if o is nil.
func bubble(t *testing.T, o *mutex.Options, f func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.use(r.tel.Middleware(r.server), o)
		f(t, r)
		r.noOwner()
	})
}

func newRig(t *testing.T, o *telemetry.Options) *rig {
	t.Helper()
	r := &rig{t: t, server: newServer(""), spans: tracetest.NewSpanRecorder(), reader: sdkmetric.NewManualReader()}
	if o == nil {
		o = &telemetry.Options{}
	}
	r.traces = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(r.spans))
	o.TracerProvider = r.traces
	o.MeterProvider = sdkmetric.NewMeterProvider(sdkmetric.WithReader(r.reader))
	var err error
	if r.tel, err = telemetry.New(o); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *rig) use(b backend.Backend, o *mutex.Options) {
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

// elsewhere holds the key in another process for d.
func (r *rig) elsewhere(d time.Duration) {
	r.t.Helper()
	_, err := r.server.Inner.Acquire(r.t.Context(), backend.Lease{Key: "k", Owner: "stranger", TTL: d})
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) lock() {
	r.t.Helper()
	if err := r.m.Lock(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
}

// wantSpans compares the spans that have ended with want; each is
//
//	name < parent ~ linked: duration, outcome, attributes that are set
//
// where a failed one has "!" before the outcome.
func (r *rig) wantSpans(want ...string) {
	r.t.Helper()
	synctest.Wait()
	var got []string
	for _, s := range r.spans.Ended() {
		got = append(got, r.describe(s, r.names()))
	}
	for _, s := range r.spans.Started() {
		stillHeld := s.Name() == "hold lock" && r.m != nil && r.m.Current() != nil
		if s.EndTime().IsZero() && !stillHeld {
			r.t.Errorf("the span %q has not ended", s.Name())
		}
	}
	slices.Sort(got) // what ends at one time, ends in any order
	slices.Sort(want)
	if !slices.Equal(got, want) {
		r.t.Errorf("spans:\n got %s\nwant %s", strings.Join(got, "\n     "), strings.Join(want, "\n     "))
	}
}

// names returns the names of all started spans.
func (r *rig) names() map[trace.SpanID]string {
	names := map[trace.SpanID]string{}
	for _, s := range r.spans.Started() {
		names[s.SpanContext().SpanID()] = s.Name()
	}
	return names
}

// ended returns the spans that have ended, by name, in order.
func (r *rig) ended() map[string][]sdktrace.ReadOnlySpan {
	synctest.Wait()
	all := map[string][]sdktrace.ReadOnlySpan{}
	for _, s := range r.spans.Ended() {
		all[s.Name()] = append(all[s.Name()], s)
	}
	return all
}

func (r *rig) tracer() trace.Tracer { return r.traces.Tracer("test") }

func (r *rig) describe(s sdktrace.ReadOnlySpan, names map[trace.SpanID]string) string {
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

// noOwner fails if an owner, or a part of one, is in anything exported.
func (r *rig) noOwner() {
	r.t.Helper()
	synctest.Wait()
	text := fmt.Sprintf("%+v", r.metrics())
	for _, s := range tracetest.SpanStubsFromReadOnlySpans(r.spans.Ended()) {
		text += fmt.Sprintf("%+v", s)
	}
	r.ownerNotIn(text)
}

func (r *rig) ownerNotIn(text string) {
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
