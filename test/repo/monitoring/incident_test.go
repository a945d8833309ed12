package monitoring

import (
	"context"
	"fmt"
	"math/rand/v2"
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

// Curves of the dashboard.
const (
	blockedCalls     = "Blocked by a holder/gave up"
	stallTime        = "Time behind the same holder/99 %"
	unavailableCalls = "Store unavailable/{{distmutex_operation}}"
	timeToLock       = "Time to get a lock/99 %"
	timeHeld         = "Time held/median"
	failedRenewals   = "Attempts to renew/failed: {{distmutex_cause}}"
	storeLatency     = "Latency of the store, 99 %/releases"
)

// reading is what a curve shows at a time.
type reading struct{ curve, at, comparison string }

var (
	outageAlerts   = []string{"DistmutexLockLost", "DistmutexStoreFails", "DistmutexStoreUnavailable"}
	outageReadings = []reading{{unavailableCalls, "20m", "> 0"}, {blockedCalls, "20m", "== 0"}, {failedRenewals, "11m", "> 0"}}
)

// incidents happen to a fleet. Each has all the alerts that fire in it.
var incidents = []struct {
	name     string
	alerts   []string
	readings []reading
	happen   func(*testing.T, *fleet)
}{
	{
		name:     "a busy day, with bursts in which callers give up",
		readings: []reading{{timeHeld, "9m", "> 0.1 < 0.15"}, {blockedCalls, "20m", "> 0"}, {stallTime, "20m", "<= 60"}},
		happen: func(_ *testing.T, f *fleet) {
			for _, p := range f.processes {
				for range 4 {
					p.every(30*time.Second, func() { p.request("account/0", 700*time.Millisecond) })
				}
			}
		},
	},
	{
		name:   "a stuck holder",
		alerts: []string{"DistmutexLockStuck"},
		readings: []reading{
			{blockedCalls, "11m", "> 0"}, {stallTime, "20m", "> 300"}, {timeToLock, "20m", "> 2"}, {unavailableCalls, "20m", "== 0"},
		},
		happen: func(_ *testing.T, f *fleet) {
			p := f.processes[0]
			p.job(p.Mutex("account/0"), time.Hour)
		},
	},
	{
		name:   "a stuck holder of a key that few want",
		alerts: []string{"DistmutexLockStuck"},
		happen: func(_ *testing.T, f *fleet) {
			holder, waiter := f.processes[0], f.processes[1]
			waiter.every(3*time.Minute, func() { waiter.request("rare", time.Second) })
			holder.job(holder.Mutex("rare"), time.Hour)
		},
	},
	{
		name: "a dead store", alerts: outageAlerts, readings: outageReadings,
		happen: func(_ *testing.T, f *fleet) { f.dead.Store(true) },
	},
	{
		name: "a silent store", alerts: outageAlerts, readings: outageReadings,
		happen: func(_ *testing.T, f *fleet) { f.delay.Store(int64(time.Hour)) },
	},
	{
		name:     "a slow store",
		alerts:   []string{"DistmutexStoreSlow"},
		readings: []reading{{storeLatency, "20m", "> 0.5"}},
		happen:   func(_ *testing.T, f *fleet) { f.delay.Store(int64(600 * time.Millisecond)) },
	},
	{
		name:     "a lost lock",
		alerts:   []string{"DistmutexLockLost"},
		readings: []reading{{failedRenewals, "11m", "> 0"}, {unavailableCalls, "11m", "== 0"}},
		happen: func(t *testing.T, f *fleet) {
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

func TestIncidents(t *testing.T) {
	promtool := findPromtool(t)
	for _, incident := range incidents {
		t.Run(incident.name, func(t *testing.T) {
			t.Parallel()
			queries := []query{onlyFired(incident.alerts)}
			for _, r := range incident.readings {
				q := highest(curves(t)[r.curve], r.comparison)
				q.At = r.at
				queries = append(queries, q)
			}
			evaluate(t, promtool, recordFleet(t, incident.happen), queries...)
		})
	}
}

// fleet is three processes on one store.
type fleet struct {
	processes []*program
	dead      atomic.Bool
	delay     atomic.Int64 // of each request
}

// network is the way to the store.
func (f *fleet) network(ctx context.Context, c backend.Call) (backend.Reply, error) {
	if f.dead.Load() {
		return backend.Reply{}, backend.ErrUnavailable
	}
	if !sleep.For(ctx, time.Duration(f.delay.Load())) {
		return backend.Reply{}, ctx.Err()
	}
	return c.Next(ctx)
}

// recordFleet is record for a fleet.
func recordFleet(t *testing.T, inTrouble func(*testing.T, *fleet)) (all []series) {
	synctest.Test(t, func(t *testing.T) {
		var f fleet
		f.delay.Store(int64(time.Millisecond))
		store := backend.NewLayer(backend.Hooks{Around: f.network})(memory.New(nil))
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var registries []*prometheus.Registry
		for range 3 {
			tel, registry := newTelemetry(t)
			session, err := mutex.NewSession(tel.Middleware(store), &mutex.Options{Report: func(string, error) {}})
			must(t, err)
			p := &program{Session: session, ctx: ctx}
			p.serve()
			f.processes = append(f.processes, p)
			registries = append(registries, registry)
		}
		f.processes[0].work.Go(func() {
			time.Sleep(trouble + 20*time.Second)
			inTrouble(t, &f)
		})
		all = scrapeAll(t, registries...)
		stop()
		for _, p := range f.processes {
			p.work.Wait()
			_ = p.Close(t.Context()) // the store may be dead
		}
	})
	return all
}

// serve starts requests for two keys, a candidate for leader, and a cron job.
func (p *program) serve() {
	longestPause := 30 * time.Second
	if effort.IsLong() {
		longestPause = time.Second
	}
	for range 4 {
		p.work.Go(func() {
			for p.sleep(rand.N(longestPause)) {
				p.request(fmt.Sprint("account/", rand.N(2)), 120*time.Millisecond)
			}
		})
	}
	p.work.Go(func() { _ = p.Mutex("leader").Lead(p.ctx, workFor(24*time.Hour)) })
	cron := p.Mutex("cron").With(mutex.LockOptions{MinHold: 20 * time.Second})
	p.every(30*time.Second, func() { _ = cron.TryDo(p.ctx, workFor(6*time.Second)) })
}
