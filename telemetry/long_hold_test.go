package telemetry_test

import (
	"bytes"
	"log"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
	"github.com/distmutex/distmutex/telemetry"
)

func TestLongHoldHasItsOwnSeriesWhileItLasts(t *testing.T) {
	runWithRig(t, &mutex.Options{Report: func(string, error) {}}, func(t *testing.T, r *testRig) {
		wantHeld := func(wantOthers, wantLong int64) {
			t.Helper()
			var all metricdata.ResourceMetrics
			r.wantNoErr(r.metricReader.Collect(t.Context(), &all))
			byReason := map[string]int64{}
			for _, m := range all.ScopeMetrics[0].Metrics {
				if m.Name == "distmutex.held" {
					for _, p := range m.Data.(metricdata.Sum[int64]).DataPoints {
						reason, _ := p.Attributes.Value("distmutex.reason")
						byReason[reason.AsString()] = p.Value
					}
				}
			}
			if byReason[""] != wantOthers || byReason["long_hold"] != wantLong {
				t.Errorf("got %v, want %d long holds and %d others", byReason, wantLong, wantOthers)
			}
		}
		r.mustLock()
		leader := r.session.Mutex("leader").ForLeader()
		r.wantNoErr(leader.Lock(t.Context()))
		time.Sleep(59 * time.Minute)
		wantHeld(2, 0)
		time.Sleep(2 * time.Minute)
		wantHeld(1, 1)
		r.wantNoErr(r.m.Unlock(t.Context()))
		wantHeld(1, 0)
		r.wantNoErr(r.session.Close(t.Context()))
	})
}

func TestLogAndTheDefaultReportLogALossOnce(t *testing.T) {
	var out bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&out) // the default logger of slog writes there
	synctest.Test(t, func(t *testing.T) {
		store := mutextest.New(t)
		s, err := mutex.NewSession(telemetry.Log(slog.Default())(store.Backend()), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		if err := s.Mutex("k").Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		store.Lose("k")
		time.Sleep(ttl)
	})
	if n := strings.Count(out.String(), "ERROR"); n != 1 {
		t.Errorf("got %d errors, want one:\n%s", n, &out)
	}
}
