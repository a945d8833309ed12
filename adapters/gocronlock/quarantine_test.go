package gocronlock_test

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/cronlock"
	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

const quarantineTime = 32 * time.Second

// withQuarantine returns a view of store that grants nothing until quarantineTime has passed.
func withQuarantine(store backend.Backend) backend.Backend {
	end := time.Now().Add(quarantineTime)
	return backend.Wrap(store, backendtest.RefuseUntil(func() time.Time { return end }))
}

func newHostSession(t *testing.T, b backend.Backend, o mutex.Options) *mutex.Session {
	o.MinHold = cmp.Or(o.MinHold, time.Millisecond) // too short to hide a second run
	o.Report = func(string, error) {}
	s, err := mutex.NewSession(b, &o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(context.Background()) })
	return s
}

type job func()

func (j job) Run() { j() }

// schedulers maps each adapter to a function that acts as its scheduler does when a job is due.
var schedulers = map[string]func(context.Context, *mutex.Session, job){
	"Locker": func(ctx context.Context, s *mutex.Session, j job) {
		if lock, err := gocronlock.NewLocker[gocronlock.Lock](s).Lock(ctx, "job"); err == nil {
			j()
			_ = lock.Unlock(ctx)
		}
	},
	"Elector": func(ctx context.Context, s *mutex.Session, j job) {
		if gocronlock.NewElector(s.Mutex("job")).IsLeader(ctx) == nil {
			j()
		}
	},
	"cronlock": func(ctx context.Context, s *mutex.Session, j job) {
		cronlock.Wrapper[cronlock.Job](ctx, s.Mutex("job"), nil)(j).Run()
	},
}

// Five hosts wait for the store's quarantine to end. The job and its MinHold are much shorter
// than the pause between two attempts. It must still run only once.
func TestJobRunsOnceAfterAQuarantine(t *testing.T) {
	for name, due := range schedulers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := withQuarantine(memory.New(nil))
				var runs atomic.Int32
				var hosts sync.WaitGroup
				for range 5 {
					s := newHostSession(t, b, mutex.Options{})
					hosts.Go(func() {
						due(t.Context(), s, func() {
							runs.Add(1)
							time.Sleep(50 * time.Millisecond)
						})
					})
					time.Sleep(300 * time.Millisecond)
				}
				hosts.Wait()
				if n := runs.Load(); n != 1 {
					t.Errorf("the job ran %d times", n)
				}
			})
		})
	}
}

func TestJobIsSkippedAtOnceIfAQuarantineOutlastsPatience(t *testing.T) {
	for name, due := range schedulers {
		for _, patience := range []time.Duration{-1, quarantineTime / 2} {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				s := newHostSession(t, withQuarantine(memory.New(nil)), mutex.Options{Patience: patience})
				due(t.Context(), s, func() { t.Errorf("%s ran the job", name) })
				if took := time.Since(began); took > 0 {
					t.Errorf("with a Patience of %v, %s waited for %v", patience, name, took)
				}
			})
		}
	}
}

// The first host runs the job, and its MinHold ends while a late host is waiting out a quarantine.
// The late host must not run the job again.
func TestLateHostDoesNotRepeatARunAfterAQuarantine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, o := memory.New(nil), mutex.Options{MinHold: 10 * time.Second}
		runs := 0
		schedulers["Locker"](t.Context(), newHostSession(t, store, o), func() { runs++ })
		time.Sleep(2 * time.Second)
		schedulers["Locker"](t.Context(), newHostSession(t, withQuarantine(store), o), func() { runs++ })
		if runs != 1 {
			t.Errorf("the job ran %d times", runs)
		}
	})
}

// A host that waits for the store can start the job long after another host has run it. The
// settings of MinHold and Patience that the manual recommends must prevent that second run.
func TestMinHoldHasToOutlastTheWaitOfAHost(t *testing.T) {
	const clockError = 2 * time.Second
	// Each fault returns the store as the late host sees it.
	faults := map[string]func(store backend.Backend) backend.Backend{
		"a quarantine that the other host does not see": withQuarantine,
		"an outage after a quarantine": func(store backend.Backend) backend.Backend {
			back := time.Now().Add(44 * time.Second) // just within the default Patience
			return withQuarantine(backend.Wrap(store, downUntil(back)))
		},
	}
	settings := []struct {
		o    mutex.Options
		runs int32
	}{
		{o: mutex.Options{MinHold: 10 * time.Second}, runs: 2},
		{o: mutex.Options{MinHold: time.Minute}, runs: 1},
		{o: mutex.Options{MinHold: 30 * time.Second, Patience: 10 * time.Second}, runs: 1},
	}
	for _, adapter := range []string{"Locker", "cronlock"} {
		for name, fault := range faults {
			for _, set := range settings {
				synctest.Test(t, func(t *testing.T) {
					store := memory.New(nil)
					var runs atomic.Int32
					run := func() { runs.Add(1) }
					late := newHostSession(t, fault(store), set.o)
					var hosts sync.WaitGroup
					hosts.Go(func() { schedulers[adapter](t.Context(), late, run) })
					// Let the host with the faulty store begin first, so that it sees no holder.
					time.Sleep(clockError)
					schedulers[adapter](t.Context(), newHostSession(t, store, set.o), run)
					hosts.Wait()
					if got := runs.Load(); got != set.runs {
						t.Errorf("%s, %s, MinHold %v, Patience %v: got %d runs, want %d", adapter, name, set.o.MinHold, set.o.Patience, got, set.runs)
					}
				})
			}
		}
	}
}

// downUntil returns a layer that fails each acquisition with ErrUnavailable until end. The error
// does not say how long the outage will last.
func downUntil(end time.Time) backend.Middleware {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpAcquire && time.Now().Before(end) {
			return backend.Reply{}, backend.ErrUnavailable
		}
		return c.Next(ctx)
	}})
}

func TestRunsOfOneJobDoNotPileUpInAQuarantine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHostSession(t, withQuarantine(memory.New(nil)), mutex.Options{})
		var runs atomic.Int32
		var all sync.WaitGroup
		for range 6 {
			all.Go(func() { schedulers["Locker"](t.Context(), s, func() { runs.Add(1) }) })
			time.Sleep(5 * time.Second)
		}
		all.Wait()
		if n := runs.Load(); n != 1 {
			t.Errorf("the job ran %d times", n)
		}
	})
}

func TestFormerLeaderWaitsOutAQuarantine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failover := time.Now().Add(time.Hour)
		b := backend.Wrap(memory.New(nil), backendtest.RefuseUntil(func() time.Time {
			if time.Now().Before(failover) {
				return time.Time{}
			}
			return failover.Add(quarantineTime)
		}))
		e := gocronlock.NewElector(newHostSession(t, b, mutex.Options{MaxHold: time.Minute}).Mutex("leader"))
		if err := e.IsLeader(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(failover))
		first := make(chan error)
		go func() { first <- e.IsLeader(t.Context()) }()
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := e.IsLeader(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(failover) != time.Second {
			t.Errorf("a second job got %v after %v, want its deadline", err, time.Since(failover))
		}
		if err := <-first; err != nil {
			t.Error(err)
		}
	})
}

func TestMaxWaitIncludesTheWaitForAnotherCallOfIsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := backendtest.New(memory.New(nil))
		silent.OnAcquire(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return backend.Lease{}, ctx.Err()
		})
		m := newHostSession(t, silent, mutex.Options{}).Mutex("leader")
		e := gocronlock.NewElector(m.With(mutex.LockOptions{MaxWait: time.Second}))
		began := time.Now()
		var jobs sync.WaitGroup
		for range 3 {
			jobs.Go(func() {
				if err := e.IsLeader(t.Context()); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Second {
					t.Errorf("got %v after %v, want a time-out after 1s", err, time.Since(began))
				}
			})
		}
		jobs.Wait()
	})
}
