package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

// A program passes its providers to New, or omits them to use OpenTelemetry's global providers.
// This example records spans in memory instead of exporting them.
func Example() {
	ctx := context.Background()
	spans, reader := tracetest.NewSpanRecorder(), sdkmetric.NewManualReader()
	tel, err := telemetry.New(&telemetry.Options{
		TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)),
		MeterProvider:  sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)),
	})
	if err != nil {
		fmt.Println(err)
		return
	}

	m, err := mutex.New(tel.Middleware(memory.New(nil)), "report", nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	if err := m.Lock(ctx); err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(m.TryLock(ctx)) // fails, since the lock is held
	if err := m.Unlock(ctx); err != nil {
		fmt.Println(err)
		return
	}

	for _, s := range spans.Ended() {
		fmt.Printf("%s:", s.Name())
		for _, a := range s.Attributes() {
			fmt.Printf(" %s=%v", a.Key, a.Value.AsInterface())
		}
		fmt.Println()
	}
	var data metricdata.ResourceMetrics
	if err := reader.Collect(ctx, &data); err != nil {
		fmt.Println(err)
		return
	}
	for _, metric := range data.ScopeMetrics[0].Metrics {
		fmt.Println(metric.Name)
	}
	// Output:
	// lock "report": held by another
	// acquire attempt: distmutex.key=report distmutex.token=1 distmutex.outcome=ok
	// acquire lock: distmutex.key=report distmutex.try=false distmutex.token=1 distmutex.attempts=1 distmutex.outcome=ok
	// acquire lock: distmutex.key=report distmutex.try=true distmutex.attempts=0 distmutex.outcome=held
	// release lock: distmutex.key=report distmutex.token=1 distmutex.outcome=ok
	// hold lock: distmutex.key=report distmutex.token=1 distmutex.reason=unlocked distmutex.outcome=ok
	// distmutex.acquire.duration
	// distmutex.hold.duration
	// distmutex.release.duration
	// distmutex.waiting
	// distmutex.held
	// distmutex.acquire.attempts
	// distmutex.lost
	// distmutex.failures
}

// newStdoutLogger returns a logger for the standard output. It omits times and durations, which
// differ from run to run.
func newStdoutLogger() *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{
		Level: slog.LevelDebug,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey || a.Key == "duration" {
				return slog.Attr{}
			}
			return a
		},
	}))
}

func ExampleLog() {
	ctx := context.Background()
	s, err := mutex.NewSession(backend.Wrap(memory.New(nil), telemetry.Log(newStdoutLogger())), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	if err := s.Mutex("report").Lock(ctx); err != nil {
		fmt.Println(err)
		return
	}
	if err := s.Close(ctx); err != nil {
		fmt.Println(err)
		return
	}
	// Output:
	// level=DEBUG msg="distmutex: lock acquired" key=report token=1 outcome=ok
	// level=WARN msg="distmutex: lock lost" key=report token=1 reason=closed error="lost \"report\": closed"
	// level=DEBUG msg="distmutex: lock released" key=report token=1 outcome=ok
}

func ExampleLogNode() {
	onNode := telemetry.LogNode(newStdoutLogger()) // set this as OnNode in quorum.Options
	onNode(backend.NodeState{Name: "r1:6379", Aside: true, Err: errors.New("connection refused")})
	onNode(backend.NodeState{Name: "r1:6379"})
	// Output:
	// level=WARN msg="distmutex: node set aside" node=r1:6379 error="connection refused"
	// level=INFO msg="distmutex: node in use again" node=r1:6379
}

func ExampleInstrumentation_OnNode() {
	tel, err := telemetry.New(nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	nodes := []backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}
	for i, n := range nodes {
		nodes[i] = tel.Middleware(n)
	}
	q, err := quorum.New(nodes, &quorum.Options{OnNode: tel.OnNode})
	if err != nil {
		fmt.Println(err)
		return
	}
	m, err := mutex.New(tel.Middleware(q), "report", nil)
	fmt.Println(m.Key(), err)
	// Output: report <nil>
}

// KeySeparators lets metrics tell kinds of lock apart, without a time series for each key.
func ExampleOptions_keySeparators() {
	ctx := context.Background()
	reader := sdkmetric.NewManualReader()
	tel, err := telemetry.New(&telemetry.Options{
		MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)),
		KeySeparators: "/:",
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	locks, err := mutex.NewSession(tel.Middleware(memory.New(nil)), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer locks.Close(ctx)
	for _, key := range []string{"order/17", "order/18", "user:ann"} {
		if err := locks.Mutex(key).Lock(ctx); err != nil {
			fmt.Println(err)
			return
		}
	}

	var data metricdata.ResourceMetrics
	if err := reader.Collect(ctx, &data); err != nil {
		fmt.Println(err)
		return
	}
	for _, metric := range data.ScopeMetrics[0].Metrics {
		if metric.Name == "distmutex.held" {
			for _, point := range metric.Data.(metricdata.Sum[int64]).DataPoints {
				kind, _ := point.Attributes.Value("distmutex.key")
				fmt.Println(kind.AsString(), point.Value)
			}
		}
	}
	// Unordered output:
	// order 2
	// user 1
}
