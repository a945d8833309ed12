package monitoring

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	exporter "go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

// A simulated program is scraped once a minute for 40 minutes. The event under test begins after
// ten minutes.
const (
	scrapeCount  = 40
	troubleStart = 10 * time.Minute
)

// These are limits of the SDK on the series of an instrument.
const (
	noSeriesLimit = 0
	onlyOverflow  = 1 // the one series is the one without attributes
)

// node is a server of a quorum.
type node struct {
	*backendtest.Double
	name string
	down atomic.Bool
}

func (n *node) Name() string { return n.name }

// program is a process that takes locks with the default options.
type program struct {
	*mutex.Session
	nodes      []*node // the nodes of the program's quorum, if it has one
	ctx        context.Context
	goroutines sync.WaitGroup
}

// every calls f in a goroutine of its own after each interval.
func (p *program) every(interval time.Duration, f func()) {
	p.goroutines.Go(func() {
		for p.sleep(interval) {
			p.goroutines.Go(f)
		}
	})
}

func (p *program) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-p.ctx.Done():
	}
	return p.ctx.Err() == nil
}

// runJob works under a lock for d, or until it loses the lock.
func (p *program) runJob(m *mutex.Leased, d time.Duration) { _ = m.Do(p.ctx, workFor(d)) }

// runRequest locks key and works for d, all within a deadline of two seconds.
func (p *program) runRequest(key string, d time.Duration) {
	ctx, cancel := context.WithTimeout(p.ctx, 2*time.Second)
	defer cancel()
	_ = p.Mutex(key).Do(ctx, workFor(d))
}

// lockAfterDeadline calls Lock with a deadline that has passed.
func (p *program) lockAfterDeadline() {
	ctx, cancel := context.WithTimeout(p.ctx, 0)
	defer cancel()
	_ = p.Mutex("job").Lock(ctx)
}

func workFor(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		<-ctx.Done()
		return nil
	}
}

func (p *program) outage(d time.Duration, nodes ...*node) {
	for _, n := range nodes {
		n.down.Store(true)
		defer n.down.Store(false)
	}
	p.sleep(d)
}

// series is a time series in promtool's input format: a value for each scrape, with _ for a missing
// sample.
type series struct {
	Series string `json:"series"`
	Values string `json:"values"`
}

// recordMetrics runs a program on a quorum of three, and returns what Prometheus would have scraped
// from the program. If busy is set, the program runs a job each minute, so that its counters
// already exist when inTrouble is called.
func recordMetrics(t *testing.T, seriesLimit int, busy bool, inTrouble func(*program)) []series {
	return recordMetricsAfter(t, 0, seriesLimit, busy, inTrouble)
}

// recordMetricsAfter is like recordMetrics, but lets the program run for a while before the first
// scrape.
func recordMetricsAfter(t *testing.T, wait time.Duration, seriesLimit int, busy bool, inTrouble func(*program)) (all []series) {
	synctest.Test(t, func(t *testing.T) {
		tel, registry := newTelemetry(t, seriesLimit)
		ctx, stop := context.WithCancel(t.Context())
		p := &program{ctx: ctx}
		var measured []backend.Backend
		for _, name := range []string{"a", "b", "c"} {
			n := &node{Double: backendtest.New(memory.New(nil)), name: name}
			n.OnRequest(func(context.Context, backendtest.Call) error {
				if n.down.Load() {
					return backend.ErrUnavailable
				}
				return nil
			})
			p.nodes, measured = append(p.nodes, n), append(measured, tel.Middleware(n))
		}
		q, err := quorum.New(measured, &quorum.Options{OnNode: tel.OnNode})
		must(t, err)
		defer q.Close(t.Context())
		p.Session, err = mutex.NewSession(tel.Middleware(q), &mutex.Options{Report: func(string, error) {}})
		must(t, err)
		defer p.Close(t.Context())
		defer p.goroutines.Wait()
		defer stop()

		if busy {
			p.every(time.Minute, func() { p.runJob(p.Mutex("usual"), 5*time.Second) })
		}
		p.goroutines.Go(func() {
			if p.sleep(troubleStart + 20*time.Second) { // between two usual jobs
				inTrouble(p)
			}
		})
		time.Sleep(wait)
		all = scrapeAll(t, registry)
	})
	return all
}

// newTelemetry returns an instrumentation and its metrics. If seriesLimit is not zero, the metrics
// have keys, and the SDK keeps that many series of each instrument.
func newTelemetry(t *testing.T, seriesLimit int) (*telemetry.Instrumentation, *prometheus.Registry) {
	registry := prometheus.NewRegistry()
	reader, err := exporter.New(exporter.WithRegisterer(registry))
	must(t, err)
	provider := sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader), sdkmetric.WithCardinalityLimit(seriesLimit))
	tel, err := telemetry.New(&telemetry.Options{MeterProvider: provider, KeyOnMetrics: seriesLimit != noSeriesLimit})
	must(t, err)
	return tel, registry
}

// scrapeAll scrapes the processes once a minute, scrapeCount times, and returns their time series.
func scrapeAll(t *testing.T, processes ...*prometheus.Registry) (all []series) {
	values := map[string][]string{}
	time.Sleep(50 * time.Second)
	for i := range scrapeCount {
		for instance, registry := range processes {
			for name, value := range scrape(t, registry, instance) {
				for len(values[name]) < i {
					values[name] = append(values[name], "_")
				}
				values[name] = append(values[name], value)
			}
		}
		time.Sleep(time.Minute)
	}
	for name, v := range values {
		all = append(all, series{name, strings.Join(v, " ")})
	}
	return all
}

// scrape fetches the metrics as Prometheus 3 does, with a request that would also accept names with
// dots.
func scrape(t *testing.T, registry *prometheus.Registry, instance int) map[string]string {
	request, reply := httptest.NewRequest(http.MethodGet, "/metrics", nil), httptest.NewRecorder()
	request.Header.Set("Accept", "text/plain;version=0.0.4;escaping=allow-utf-8")
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(reply, request)
	if reply.Code != http.StatusOK {
		t.Fatalf("status %d: %s", reply.Code, reply.Body)
	}
	samples := map[string]string{}
	for line := range strings.Lines(reply.Body.String()) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), "} "); ok && strings.HasPrefix(name, "distmutex_") {
			samples[fmt.Sprintf(`%s,job="app",instance="web-%d"}`, name, instance)] = value
		}
	}
	return samples
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
