package monitoring

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// These name curves of the dashboard, as "title/legend".
const (
	blockedCallsCurve     = "Blocked by a holder/gave up"
	stallTimeCurve        = "Time behind the same holder/99 %"
	unavailableCallsCurve = "Store unavailable/{{distmutex_operation}}"
	timeToLockCurve       = "Time to get a lock/99 %"
	timeHeldCurve         = "Time held/median"
	failedRenewalsCurve   = "Attempts to renew/failed: {{distmutex_cause}}"
	storeLatencyCurve     = "Latency of the store, 99 %/releases"
)

// expectedReading is a PromQL comparison, such as "> 0", that a dashboard curve must satisfy at a
// given time.
type expectedReading struct{ curve, at, comparison string }

var (
	outageAlerts   = []string{"DistmutexLockLost", "DistmutexStoreFails", "DistmutexStoreUnavailable"}
	outageReadings = []expectedReading{{unavailableCallsCurve, "20m", "> 0"}, {blockedCallsCurve, "20m", "== 0"}, {failedRenewalsCurve, "11m", "> 0"}}
)

// incidents lists events that can happen to several processes on one store, each with the exact set
// of alerts that it must fire.
var incidents = []struct {
	name     string
	alerts   []string
	readings []expectedReading
	trigger  func(*testing.T, *fleet)
}{
	{
		name:     "a busy day, with bursts in which callers give up",
		readings: []expectedReading{{timeHeldCurve, "9m", "> 0.1 < 0.15"}, {blockedCallsCurve, "20m", "> 0"}, {stallTimeCurve, "20m", "<= 60"}},
		trigger: func(_ *testing.T, f *fleet) {
			for _, p := range f.processes {
				for range 4 {
					p.every(30*time.Second, func() { p.runRequest("account/0", 700*time.Millisecond) })
				}
			}
		},
	},
	{
		name:   "a stuck holder",
		alerts: []string{"DistmutexLockStuck"},
		readings: []expectedReading{
			{blockedCallsCurve, "11m", "> 0"}, {stallTimeCurve, "20m", "> 300"}, {timeToLockCurve, "20m", "> 2"}, {unavailableCallsCurve, "20m", "== 0"},
		},
		trigger: func(_ *testing.T, f *fleet) {
			p := f.processes[0]
			p.runJob(p.Mutex("account/0"), time.Hour)
		},
	},
	{
		name:   "a stuck holder of a key that few want",
		alerts: []string{"DistmutexLockStuck"},
		trigger: func(_ *testing.T, f *fleet) {
			holder, waiter := f.processes[0], f.processes[1]
			waiter.every(3*time.Minute, func() { waiter.runRequest("rare", time.Second) })
			holder.runJob(holder.Mutex("rare"), time.Hour)
		},
	},
	{
		name: "a dead store", alerts: outageAlerts, readings: outageReadings,
		trigger: func(_ *testing.T, f *fleet) { f.storeDown.Store(true) },
	},
	{
		name: "a silent store", alerts: outageAlerts, readings: outageReadings,
		trigger: func(_ *testing.T, f *fleet) { f.requestDelay.Store(int64(time.Hour)) },
	},
	{
		name:     "a slow store",
		alerts:   []string{"DistmutexStoreSlow"},
		readings: []expectedReading{{storeLatencyCurve, "20m", "> 0.5"}},
		trigger:  func(_ *testing.T, f *fleet) { f.requestDelay.Store(int64(600 * time.Millisecond)) },
	},
	{
		name:     "a lost lock",
		alerts:   []string{"DistmutexLockLost"},
		readings: []expectedReading{{failedRenewalsCurve, "11m", "> 0"}, {unavailableCallsCurve, "11m", "== 0"}},
		trigger: func(t *testing.T, f *fleet) {
			p := f.processes[0]
			leader, err := p.Inspect(p.ctx, "leader")
			if err == nil {
				err = p.Revoke(p.ctx, "leader", leader.Token)
			}
			if err != nil {
				t.Error(err)
			}
		},
	},
}

func TestIncidentsFireTheirAlertsAndShowOnTheDashboard(t *testing.T) {
	promtool := findPromtool(t)
	for _, incident := range incidents {
		t.Run(incident.name, func(t *testing.T) {
			t.Parallel()
			queries := []query{firedAlertsQuery(incident.alerts)}
			for _, r := range incident.readings {
				q := maxValueQuery(dashboardQueries(t)[r.curve], r.comparison)
				q.At = r.at
				queries = append(queries, q)
			}
			checkWithPromtool(t, promtool, recordFleetMetrics(t, noSeriesLimit, incident.trigger), queries...)
		})
	}
}

const seriesLimitAlert = "DistmutexTooManySeries"

// alertsBeyondTheLimit returns what fires instead of the given alerts if no measurement has
// attributes: the warning about the limit, and the alerts that don't need a failure's cause.
func alertsBeyondTheLimit(usual []string) []string {
	needsCause := func(alert string) bool { return alert == "DistmutexStoreFails" || alert == "DistmutexStoreUnavailable" }
	return append(slices.DeleteFunc(slices.Clone(usual), needsCause), seriesLimitAlert)
}

// Beyond the SDK's limit on series, measurements have no attributes. A fault may then fire further
// alerts, but a healthy day must fire only the warning about the limit.
func TestIncidentsFireTheirAlertsBeyondTheLimitOnSeries(t *testing.T) {
	promtool := findPromtool(t)
	for _, incident := range incidents {
		t.Run(incident.name, func(t *testing.T) {
			t.Parallel()
			want := alertsBeyondTheLimit(incident.alerts)
			fired := firedAlertsQuery(want)
			if len(incident.alerts) > 0 {
				fired.Expr = fmt.Sprintf(`group by (alertname) (max_over_time(ALERTS{alertstate="firing", alertname=~%q}[1h]))`, strings.Join(want, "|"))
			}
			queries := []query{fired}
			if slices.Equal(incident.alerts, outageAlerts) {
				for _, curve := range []string{unavailableCallsCurve, failedRenewalsCurve} {
					queries = append(queries, maxValueQuery(dashboardQueries(t)[curve], "> 0"))
				}
			}
			checkWithPromtool(t, promtool, recordFleetMetrics(t, onlyOverflow, incident.trigger), queries...)
		})
	}
}

// The series without attributes has no error_type, so DistmutexStoreFails takes its calls for
// successes. The operator has to learn of that gap.
func TestRefusedBatchThatReachesTheLimitOnSeriesFiresTheWarning(t *testing.T) {
	const seriesLimit, keys = 5, 10
	promtool := findPromtool(t)
	var all []series
	synctest.Test(t, func(t *testing.T) {
		tel, registry := newTelemetry(t, seriesLimit)
		refuse := func(context.Context, backend.Call) (backend.Reply, error) {
			return backend.Reply{}, errors.New("permission denied")
		}
		store := backend.NewLayer(backend.Hooks{Around: refuse})(memory.New(nil))
		session, err := mutex.NewSession(tel.Middleware(store), &mutex.Options{Report: func(string, error) {}})
		must(t, err)
		defer session.Close(t.Context())
		p := &program{Session: session, ctx: t.Context()}
		p.goroutines.Go(func() {
			p.runRequest("at the start", 0)
			p.sleep(2 * troubleStart)
			for i := range keys {
				p.runRequest(fmt.Sprint(i), 0)
			}
		})
		all = scrapeAll(t, registry)
		p.goroutines.Wait()
	})
	checkWithPromtool(t, promtool, all, firedAlertsQuery([]string{seriesLimitAlert}))
}

func TestHealthyProgramsFireOnlyTheWarningBeyondTheLimitOnSeries(t *testing.T) {
	promtool := findPromtool(t)
	onlyWarning := firedAlertsQuery([]string{seriesLimitAlert})
	t.Run("a usual day", func(t *testing.T) {
		checkWithPromtool(t, promtool, recordFleetMetrics(t, onlyOverflow, func(*testing.T, *fleet) {}), onlyWarning)
	})
	for i, s := range slices.Concat(situations, nightlySituations) {
		if len(s.alerts) == 0 {
			t.Run(s.name, func(t *testing.T) {
				checkWithPromtool(t, promtool, recordMetrics(t, onlyOverflow, i < len(situations), s.trigger), onlyWarning)
			})
		}
	}
}

// fleet is three processes on one store.
type fleet struct {
	processes    []*program
	storeDown    atomic.Bool
	requestDelay atomic.Int64 // a time.Duration
}

// simulateNetwork fails or delays each call on its way to the store.
func (f *fleet) simulateNetwork(ctx context.Context, c backend.Call) (backend.Reply, error) {
	if f.storeDown.Load() {
		return backend.Reply{}, backend.ErrUnavailable
	}
	if !sleep.For(ctx, time.Duration(f.requestDelay.Load())) {
		return backend.Reply{}, ctx.Err()
	}
	return c.Next(ctx)
}

// recordFleetMetrics runs three processes on one store, calls inTrouble partway through, and
// returns the time series that Prometheus would have scraped.
func recordFleetMetrics(t *testing.T, seriesLimit int, inTrouble func(*testing.T, *fleet)) (all []series) {
	synctest.Test(t, func(t *testing.T) {
		var f fleet
		f.requestDelay.Store(int64(time.Millisecond))
		store := backend.NewLayer(backend.Hooks{Around: f.simulateNetwork})(memory.New(nil))
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var registries []*prometheus.Registry
		for range 3 {
			tel, registry := newTelemetry(t, seriesLimit)
			session, err := mutex.NewSession(tel.Middleware(store), &mutex.Options{Report: func(string, error) {}})
			must(t, err)
			p := &program{Session: session, ctx: ctx}
			p.startWorkload()
			f.processes = append(f.processes, p)
			registries = append(registries, registry)
		}
		f.processes[0].goroutines.Go(func() {
			time.Sleep(troubleStart + 20*time.Second)
			inTrouble(t, &f)
		})
		all = scrapeAll(t, registries...)
		stop()
		for _, p := range f.processes {
			p.goroutines.Wait()
			_ = p.Close(t.Context()) // the store may be dead
		}
	})
	return all
}

// startWorkload starts requests for two keys, a candidate for leader, and a cron job.
func (p *program) startWorkload() {
	longestPause := 30 * time.Second
	if effort.IsLong() {
		longestPause = time.Second
	}
	for range 4 {
		p.goroutines.Go(func() {
			for p.sleep(rand.N(longestPause)) {
				p.runRequest(fmt.Sprint("account/", rand.N(2)), 120*time.Millisecond)
			}
		})
	}
	p.goroutines.Go(func() { _ = p.Mutex("leader").Lead(p.ctx, workFor(24*time.Hour)) })
	cron := p.Mutex("cron").With(mutex.LockOptions{MinHold: 20 * time.Second})
	p.every(30*time.Second, func() { _ = cron.TryDo(p.ctx, workFor(6*time.Second)) })
}
