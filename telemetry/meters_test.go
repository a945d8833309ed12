package telemetry_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/distmutex/distmutex/telemetry"
)

// wantMetrics compares all metrics with want. Each entry has the form
//
//	name{attributes} value
//
// Names omit the prefix "distmutex.". The value of a histogram is its count and sum.
func (r *testRig) wantMetrics(want ...string) {
	r.t.Helper()
	synctest.Wait()
	got := r.metrics()
	slices.Sort(want)
	if !slices.Equal(got, want) {
		r.t.Errorf("metrics:\n got %s\nwant %s", strings.Join(got, "\n     "), strings.Join(want, "\n     "))
	}
}

// metrics returns all series, except for counters that are still 0.
func (r *testRig) metrics() []string {
	r.t.Helper()
	return slices.DeleteFunc(r.allMetrics(), func(s string) bool { return isZeroLossSeries(s) || isZeroFailureSeries(s) })
}

func isZeroFailureSeries(series string) bool {
	return strings.HasPrefix(series, "failures{") && strings.HasSuffix(series, "} 0")
}

func isZeroLossSeries(series string) bool {
	return strings.HasPrefix(series, "lost{") && strings.HasSuffix(series, "} 0")
}

// wantNoLoss checks that distmutex.lost is 0 for each reason, with these other attributes.
func (r *testRig) wantNoLoss(attributes string) {
	r.t.Helper()
	var want []string
	for _, reason := range []string{"closed", "expired", "max_hold", "taken", "together"} {
		want = append(want, fmt.Sprintf("lost{%sreason=%s} 0", attributes, reason))
	}
	if got := slices.DeleteFunc(r.allMetrics(), func(s string) bool { return !isZeroLossSeries(s) }); !slices.Equal(got, want) {
		r.t.Errorf("got %q, want %q", got, want)
	}
}

func (r *testRig) allMetrics() []string {
	r.t.Helper()
	var data metricdata.ResourceMetrics
	if err := r.metricReader.Collect(context.Background(), &data); err != nil {
		r.t.Fatal(err)
	}
	var all []string
	for _, scope := range data.ScopeMetrics {
		if scope.Scope.Name != telemetry.ScopeName {
			r.t.Errorf("scope %v", scope.Scope)
		}
		for _, m := range scope.Metrics {
			all = append(all, formatPoints(m)...)
		}
	}
	slices.Sort(all)
	return all
}

func formatPoints(m metricdata.Metrics) []string {
	var all []string
	add := func(attrs attribute.Set, format string, values ...any) {
		var kvs []string
		for _, kv := range attrs.ToSlice() {
			kvs = append(kvs, strings.TrimPrefix(string(kv.Key), "distmutex.")+"="+kv.Value.AsString())
		}
		all = append(all, fmt.Sprintf("%s{%s} ", strings.TrimPrefix(m.Name, "distmutex."), strings.Join(kvs, ","))+fmt.Sprintf(format, values...))
	}
	switch d := m.Data.(type) {
	case metricdata.Sum[int64]:
		for _, p := range d.DataPoints {
			add(p.Attributes, "%d", p.Value)
		}
	case metricdata.Histogram[int64]:
		for _, p := range d.DataPoints {
			add(p.Attributes, "%d: %d", p.Count, p.Sum)
		}
	case metricdata.Histogram[float64]:
		for _, p := range d.DataPoints {
			// Round the fraction of the TTL, since renewal jitter changes it by up to 0.034.
			if m.Unit == "1" {
				add(p.Attributes, "%d: %.1f", p.Count, p.Sum)
			} else {
				add(p.Attributes, "%d: %gs", p.Count, p.Sum)
			}
		}
	default:
		all = append(all, fmt.Sprintf("%s is a %T", m.Name, d))
	}
	return all
}

// formatSingleSample returns the entry for wantMetrics of a histogram whose only sample is d.
func formatSingleSample(name string, d time.Duration) string {
	return fmt.Sprintf("%s 1: %gs", name, d.Seconds())
}
