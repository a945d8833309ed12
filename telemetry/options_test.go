package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"
	metricnoop "go.opentelemetry.io/otel/metric/noop"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

func TestKeyOnMetricsAddsTheKeyAttribute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &telemetry.Options{KeyOnMetrics: true})
		r.startSession(r.tel.Middleware(r.server), nil)
		for range 2 {
			r.mustLock()
			if err := r.m.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		}
		r.wantMetrics(`acquire.duration{key=k,outcome=ok} 2: 0s`, `acquire.attempts{key=k,outcome=ok} 2: 2`, `waiting{key=k} 0`, `held{key=k} 0`,
			`hold.duration{key=k,reason=unlocked} 2: 0s`, `release.duration{key=k,outcome=ok} 2: 0s`)
		r.wantNoLoss("key=k,")
	})
}

// metricKeys returns the different values of distmutex.key on all series, in order.
func (r *testRig) metricKeys() (keys []string) {
	synctest.Wait()
	for _, match := range regexp.MustCompile(`[{,]key=([^,}]*)`).FindAllStringSubmatch(strings.Join(r.allMetrics(), "\n"), -1) {
		keys = append(keys, match[1])
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func TestKeySeparatorsGiveMetricsTheFirstPartOfTheKey(t *testing.T) {
	for _, c := range []struct{ separators, key, want string }{
		{"/:", "order/17", "order"},
		{"/:", "order:17/3", "order"},
		{"/:", "report", "report"},
		{"/:", "//order/17", "order"},
		{"/:", "/:", ""},
		{"→", "ordér→17", "ordér"},
		{`\`, "a\xff\\17", `a\xff`},
	} {
		for _, keyOnMetrics := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, &telemetry.Options{KeySeparators: c.separators, KeyOnMetrics: keyOnMetrics})
				r.wantNoLoss("") // the alert rules need a series that exists from the start
				r.startSession(r.tel.Middleware(r.server), nil)
				lockUnlock(t, t.Context(), r.session.Mutex(c.key))
				if got := strings.Join(r.metricKeys(), " "); got != c.want {
					t.Errorf("%q with the separators %q: got %q, want %q", c.key, c.separators, got, c.want)
				}
			})
		}
	}
}

func TestKeySeparatorsKeepTheWholeKeyOnSpans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &telemetry.Options{KeySeparators: "k"})
		r.startSession(r.tel.Middleware(r.server), nil)
		lockUnlock(t, t.Context(), r.m)
		r.wantSpans("acquire attempt < acquire lock: 0s, ok, token 1", "acquire lock: 0s, ok, token 1, attempts 1",
			"hold lock < acquire lock: 0s, ok, token 1, reason unlocked", "release lock ~ acquire lock: 0s, ok, token 1")
	})
}

func TestKeySeparatorsBoundTheSeriesOfEveryInstrument(t *testing.T) {
	seriesFor := func(orders int) (series int) {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, &telemetry.Options{KeySeparators: "/"})
			r.startSession(r.tel.Middleware(r.server), &mutex.Options{TTL: ttl, MaxHold: 2 * ttl})
			for i := range orders {
				m := r.session.Mutex(fmt.Sprint("order/", i))
				all := r.session.All(fmt.Sprint("order/", i), fmt.Sprint("user/", i))
				_, slotErr := r.session.Semaphore("pool", orders).Acquire(t.Context(), 1)
				allErr := all.Do(t.Context(), func(context.Context, *mutex.Holds) error { return nil })
				if err := errors.Join(slotErr, allErr, m.Lock(t.Context())); err != nil {
					t.Fatal(err)
				}
				r.runInNewTrace(time.Millisecond, m.Lock) // gives up
			}
			time.Sleep(3 * ttl) // the holds are renewed, and then lost
			r.session.Close(t.Context())
			if got, want := r.metricKeys(), []string{"order", "pool", "user"}; !slices.Equal(got, want) {
				t.Errorf("got the keys %q, want %q", got, want)
			}
			for _, want := range []string{
				"held{key=order} 0", "held{key=pool} 0", "waiting{key=order} 0", "lost{key=user,reason=max_hold} 0",
				fmt.Sprint("lost{key=pool,reason=max_hold} ", orders),
				fmt.Sprint("failures{cause=blocked,key=order,operation=acquire} ", orders),
			} {
				if !slices.Contains(r.allMetrics(), want) {
					t.Errorf("got %q, want %s among them", r.metrics(), want)
				}
			}
			series = len(r.allMetrics())
		})
		return series
	}
	if few, many := seriesFor(2), seriesFor(20); many != few {
		t.Errorf("got %d series for 20 orders, want %d as for 2", many, few)
	}
}

// The loss counter must be exported as 0 before any loss. Otherwise an alert on its increase would
// miss the first loss.
func TestCachesStayBoundedWithAnyNumberOfKeys(t *testing.T) {
	effort.Full(t, "more keys than the caches hold")
	const seriesLimit = 100
	provider := sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader()), sdkmetric.WithCardinalityLimit(seriesLimit))
	tel, err := telemetry.New(&telemetry.Options{KeySeparators: "/", MeterProvider: provider})
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		s, err := mutex.NewSession(tel.Middleware(memory.New(nil)), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		formats := []string{"order-%d", "tenant%d/order"}
		for i := range telemetry.MaxCacheEntries + 1 {
			key := fmt.Sprintf(formats[i%len(formats)], i)
			if err := s.Mutex(key).Do(t.Context(), func(context.Context) error { return nil }); err != nil {
				t.Fatal(err)
			}
		}
	})
	if got := telemetry.LargestCache(tel); got > telemetry.MaxCacheEntries {
		t.Errorf("got %d entries, want at most %d", got, telemetry.MaxCacheEntries)
	}
}

func TestLostCounterStartsAtZero(t *testing.T) {
	newRig(t, nil).wantNoLoss("")
}

// The names and units are what dashboards depend on.
func TestInstrumentsKeepTheirNamesAndUnits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.server.name = "a"
		r.startSession(r.tel.Middleware(r.server), &mutex.Options{TTL: ttl, MaxHold: 2 * ttl})
		r.mustLock()
		<-r.m.Current().Lost()
		synctest.Wait() // the loss is counted just after Lost is closed
		r.session.Close(t.Context())
		r.startSession(r.tel.Middleware(r.server), nil)
		r.mustLock()
		r.runInNewTrace(time.Second, r.m.Lock)
		r.m.Unlock(t.Context())
		var data metricdata.ResourceMetrics
		if err := r.metricReader.Collect(t.Context(), &data); err != nil {
			t.Fatal(err)
		}
		units := map[string]string{}
		for _, m := range data.ScopeMetrics[0].Metrics {
			units[m.Name] = m.Unit
			if m.Description == "" {
				t.Errorf("%s has no description", m.Name)
			}
			if h, ok := m.Data.(metricdata.Histogram[float64]); ok && m.Unit == "s" && h.DataPoints[0].Bounds[0] >= .01 {
				t.Errorf("%s has the buckets of milliseconds: %v", m.Name, h.DataPoints[0].Bounds)
			}
		}
		for name, unit := range map[string]string{
			"distmutex.acquire.duration": "s", "distmutex.hold.duration": "s", "distmutex.renew.duration": "s",
			"distmutex.release.duration": "s", "distmutex.node.duration": "s", "distmutex.acquire.attempts": "{attempt}",
			"distmutex.waiting": "{caller}", "distmutex.held": "{lock}", "distmutex.lost": "{lock}", "distmutex.renew.validity": "1",
			"distmutex.failures": "{call}", "distmutex.stall.duration": "s",
		} {
			if units[name] != unit {
				t.Errorf("%s: unit %q, want %q", name, units[name], unit)
			}
		}
		if len(units) != 12 {
			t.Errorf("got %v", units)
		}
	})
}

func TestProviderThatIsNilIsRefused(t *testing.T) {
	for field, o := range map[string]*telemetry.Options{
		"TracerProvider": {TracerProvider: (*sdktrace.TracerProvider)(nil)},
		"MeterProvider":  {MeterProvider: (*sdkmetric.MeterProvider)(nil)},
	} {
		var invalid *backend.InvalidError
		if _, err := telemetry.New(o); !errors.As(err, &invalid) || invalid.Field != field {
			t.Errorf("got %v, want an *InvalidError for %s", err, field)
		}
	}
}

// Metrics work with a noop TracerProvider, and traces work with a noop MeterProvider.
func TestMetricsAndTracesWorkWithoutEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, spans := sdkmetric.NewManualReader(), tracetest.NewSpanRecorder()
		metrics := sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))
		traces := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
		for _, o := range []*telemetry.Options{
			{TracerProvider: noop.NewTracerProvider(), MeterProvider: metrics},
			{TracerProvider: traces, MeterProvider: metricnoop.NewMeterProvider()},
		} {
			tel, err := telemetry.New(o)
			if err != nil {
				t.Fatal(err)
			}
			lockAndUnlockOnce(t, tel.Middleware(memory.New(nil)))
		}
		r := &testRig{t: t, metricReader: reader, spans: spans}
		r.wantMetrics(withAcquireMetrics(`held{} 0`, `hold.duration{reason=unlocked} 1: 0s`, `release.duration{outcome=ok} 1: 0s`)...)
		r.wantSpans(withAcquireSpans("release lock ~ acquire lock: 0s, ok, token 1", "hold lock < acquire lock: 0s, ok, token 1, reason unlocked")...)
	})
}

func lockAndUnlockOnce(t *testing.T, b backend.Backend) {
	t.Helper()
	m, err := mutex.New(b, "k", nil)
	if err != nil {
		t.Fatal(err)
	}
	lockUnlock(t, t.Context(), m)
}

// If a Lock is not sampled, its attempts and its hold get no spans either.
func TestUnsampledLockHasNoChildSpans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spans := tracetest.NewSpanRecorder()
		tel, err := telemetry.New(&telemetry.Options{
			TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans), sdktrace.WithSampler(allButLocksSampler{})),
			MeterProvider:  metricnoop.NewMeterProvider(),
		})
		if err != nil {
			t.Fatal(err)
		}
		lockAndUnlockOnce(t, tel.Middleware(memory.New(nil)))
		if got := spans.Ended(); len(got) != 1 || got[0].Name() != "release lock" {
			t.Errorf("got %v", got)
		}
	})
}

// allButLocksSampler samples every span except the span of a Lock. It relies on distmutex.try to
// distinguish a Lock from a TryLock.
type allButLocksSampler struct{ sdktrace.Sampler }

func (allButLocksSampler) Description() string { return "no locks" }

func (allButLocksSampler) ShouldSample(p sdktrace.SamplingParameters) sdktrace.SamplingResult {
	for _, kv := range p.Attributes {
		if kv.Key == "distmutex.try" && !kv.Value.AsBool() {
			return sdktrace.SamplingResult{Decision: sdktrace.Drop}
		}
	}
	return sdktrace.SamplingResult{Decision: sdktrace.RecordAndSample}
}

// If a global provider is set after New, the holds that begin from then on use it. A process can
// set the provider only once, so the test runs in a child process.
func TestGlobalProvidersSetLater(t *testing.T) {
	const own = "DISTMUTEX_TEST_GLOBALS"
	if os.Getenv(own) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestGlobalProvidersSetLater$", "-test.v")
		cmd.Env = append(os.Environ(), own+"=1")
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: TestGlobal") {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	tel, err := telemetry.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	m, err := mutex.New(tel.Middleware(memory.New(nil)), "k", nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	// The test needs no synctest bubble, since nothing waits.
	r := &testRig{t: t, metricReader: sdkmetric.NewManualReader(), spans: tracetest.NewSpanRecorder()}
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(r.spans)))
	otel.SetMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(r.metricReader)))
	if err := m.Unlock(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := r.metricNames(); got != "release.duration{outcome=ok}" {
		t.Errorf("metrics of what began before: %s", got)
	}
	if err := m.TryLock(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := m.Unlock(t.Context()); err != nil {
		t.Fatal(err)
	}
	want := "acquire.attempts{outcome=ok} acquire.duration{outcome=ok} held{} hold.duration{reason=unlocked} release.duration{outcome=ok}"
	if got := r.metricNames(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	r.wantNoLoss("")
	if got := len(r.spans.Ended()); got != 5 {
		t.Errorf("%d spans, want 5", got)
	}
}

// metricNames returns the series of metrics, without the values.
func (r *testRig) metricNames() string {
	var all []string
	for _, m := range r.metrics() {
		all = append(all, strings.Fields(m)[0])
	}
	return strings.Join(all, " ")
}

// refusingMeterProvider is a MeterProvider that refuses to create one instrument.
type refusingMeterProvider struct{ metricnoop.MeterProvider }

type refusingMeter struct{ metricnoop.Meter }

var errMeter = errors.New("no such instrument")

func (refusingMeterProvider) Meter(string, ...metric.MeterOption) metric.Meter {
	return refusingMeter{}
}

func (refusingMeter) Int64Counter(string, ...metric.Int64CounterOption) (metric.Int64Counter, error) {
	return nil, errMeter
}

func TestNewReturnsTheMeterProvidersError(t *testing.T) {
	if _, err := telemetry.New(&telemetry.Options{MeterProvider: refusingMeterProvider{}}); !errors.Is(err, errMeter) {
		t.Errorf("got %v, want %v", err, errMeter)
	}
}
