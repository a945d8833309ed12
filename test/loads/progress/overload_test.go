package progress

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/progress"
	"github.com/distmutex/distmutex/mutex"
)

// overload is a load in which several processes ask more of a store than it can serve.
type overload struct {
	name      string
	perSecond int // requests that the store serves
	processes int // that use the store during the overload
	store     func(*worker) func() (backend.Backend, error)
	play      func(*fleet) []*mutex.Hold // returns the holds that should have lasted
}

var (
	batchJob  = overload{"batch job and leader", 150, 2, twoRequestsACall, (*fleet).batchJobAndLeader}
	overloads = []overload{
		batchJob,
		{"batch job with many long locks", 400, 2, twoRequestsACall, (*fleet).jobWithLongLocksAndLeader},
		{"24 batch jobs", 150, 25, twoRequestsACall, (*fleet).smallJobsAndLeader},
		{"peers", 400, 4, slowTable, (*fleet).peers},
		{"1 standby", 250, 2, slowTable, standbysFor(1000)},
		{"4 standbys", 250, 5, slowTable, standbysFor(250)},
		{"16 standbys", 250, 17, slowTable, standbysFor(150)},
		{"leader of many and standby", 1200, 2, slowTable, (*fleet).leaderOfMany},
	}
)

func TestRuleForMaxInFlightKeepsLocks(t *testing.T) {
	effort.Full(t, "overloads that several processes share")
	for _, o := range overloads {
		for _, ttl := range []time.Duration{10 * time.Second, 3 * time.Second} {
			t.Run(fmt.Sprintf("%s/TTL %v", o.name, ttl), func(t *testing.T) {
				byRule := func(heldLocks int) int { return progress.MaxInFlight(o.perSecond, o.processes, ttl, heldLocks) }
				if losses := o.run(t, ttl, byRule); len(losses) > 0 {
					t.Errorf("%d locks were lost, such as: %v", len(losses), losses[0])
				}
			})
		}
	}
}

// A holder can't tell an overload from a frozen store, so its error says what it has seen. The rows of
// troubleshooting.md for those words lead to MaxInFlight.
// This test also shows that the load is an overload.
func TestLossInAnOverloadSaysThatNoAnswerCame(t *testing.T) {
	effort.Full(t, "an overload that several processes share")
	losses := batchJob.run(t, 10*time.Second, func(int) int { return 0 })
	if len(losses) == 0 {
		t.Fatal("the default limit has kept all locks, so doc/limits.md promises too little")
	}
	for _, err := range losses {
		if !strings.Contains(err.Error(), "no answer") {
			t.Errorf("the error does not lead to the rule: %v", err)
		}
	}
}

// run returns the errors of the holds that were lost.
func (o overload) run(t *testing.T, ttl time.Duration, maxInFlight func(heldLocks int) int) (losses []error) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // for what the backends have sent last
		w := &worker{busy: make(chan struct{}, 1)}
		f := &fleet{overload: o, t: t, worker: w, open: o.store(w), ttl: ttl, maxInFlight: maxInFlight}
		for _, h := range o.play(f) {
			if err := h.Err(); err != nil {
				losses = append(losses, err)
			}
		}
		w.cost.Store(0)
	})
	return losses
}

// worker is the part of a store that serves one request at a time, in order. It skips those whose caller has left.
type worker struct {
	busy chan struct{}
	cost atomic.Int64 // of a request, as a time.Duration
}

func (w *worker) serve(ctx context.Context) error {
	time.Sleep(time.Millisecond) // the network
	select {
	case w.busy <- struct{}{}:
		time.Sleep(time.Duration(w.cost.Load()))
		<-w.busy
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// twoRequestsACall is a store on which each call but a release takes two requests, as on etcd.
func twoRequestsACall(w *worker) func() (backend.Backend, error) {
	b := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		err := w.serve(ctx)
		if err == nil && c.Op != backend.OpRelease {
			err = w.serve(ctx)
		}
		if err != nil {
			return backend.Reply{}, err
		}
		return c.Next(ctx)
	}})(memory.New(nil))
	return func() (backend.Backend, error) { return b, nil }
}

// slowTable is a store of package cas, whose waiters poll.
func slowTable(w *worker) func() (backend.Backend, error) {
	store := servedTable{newTable(), w}
	return func() (backend.Backend, error) { return cas.New(store, nil) }
}

type servedTable struct {
	table  *table
	worker *worker
}

func (s servedTable) Get(ctx context.Context, key string) (cas.Entry, error) {
	if err := s.worker.serve(ctx); err != nil {
		return cas.Entry{}, err
	}
	return s.table.Get(ctx, key)
}

func (s servedTable) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	if err := s.worker.serve(ctx); err != nil {
		return "", err
	}
	return s.table.Swap(ctx, key, version, data)
}

// fleet is one run of an overload.
type fleet struct {
	overload
	t           *testing.T
	worker      *worker
	open        func() (backend.Backend, error)
	ttl         time.Duration
	maxInFlight func(heldLocks int) int
}

// process returns a session with a backend of its own, for a process that holds so many locks for long.
func (f *fleet) process(heldLocks int) *mutex.Session {
	b, err := f.open()
	if err != nil {
		f.t.Fatal(err)
	}
	s, err := mutex.NewSession(b, &mutex.Options{TTL: f.ttl, MaxInFlight: f.maxInFlight(heldLocks), Report: func(string, error) {}})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() {
		_ = s.Close(context.Background()) // it reports the locks that were lost
		shutDown(b)
	})
	return s
}

// take locks n keys, one after another.
func (f *fleet) take(s *mutex.Session, prefix string, n int, ttl time.Duration) (holds []*mutex.Hold) {
	for i := range n {
		h, err := s.Mutex(fmt.Sprint(prefix, i)).With(mutex.LockOptions{TTL: ttl}).Hold(f.t.Context())
		if err != nil {
			f.t.Fatal(err)
		}
		holds = append(holds, h)
	}
	return holds
}

// takenKeys returns holds of a further process, which sends nothing during the overload.
func (f *fleet) takenKeys(n int) []*mutex.Hold { return f.take(f.process(0), "taken/", n, time.Hour) }

// begin limits the store, which had room until now. The overload lasts until the context ends.
func (f *fleet) begin() context.Context {
	f.worker.cost.Store(int64(time.Second) / int64(f.perSecond))
	ctx, cancel := context.WithTimeout(f.t.Context(), 40*time.Second)
	f.t.Cleanup(cancel)
	return ctx
}

// waitInVain lets each session wait for each of the taken keys.
func (f *fleet) waitInVain(sessions []*mutex.Session, taken []*mutex.Hold) {
	ctx := f.begin()
	var waiters sync.WaitGroup
	for _, s := range sessions {
		for _, h := range taken {
			waiters.Go(func() { _, _ = s.Mutex(h.Key()).Hold(ctx) })
		}
	}
	waiters.Wait()
}

// flood lets each session lock and unlock so many free keys at a time.
func (f *fleet) flood(sessions []*mutex.Session, keys int) {
	ctx := f.begin()
	var workers sync.WaitGroup
	for p, s := range sessions {
		for i := range keys {
			workers.Go(func() {
				for sleep.For(ctx, time.Millisecond) {
					if h, err := s.Mutex(fmt.Sprint("free/", p, "/", i)).Hold(ctx); err == nil {
						_ = h.Unlock(context.Background()) // these locks are not judged
					}
				}
			})
		}
	}
	workers.Wait()
}

// The job's locks are too short for a renewal, so it has no sign of the harm that it does.
func (f *fleet) batchJobAndLeader() []*mutex.Hold {
	own := f.take(f.process(20), "own/", 20, f.ttl)
	f.flood([]*mutex.Session{f.process(0)}, 500)
	return own
}

// The job also holds 900 locks with ten times the TTL, which count as 90.
func (f *fleet) jobWithLongLocksAndLeader() []*mutex.Hold {
	own := f.take(f.process(5), "own/", 5, f.ttl)
	job := f.process(90)
	long := f.take(job, "long/", 900, 10*f.ttl)
	f.flood([]*mutex.Session{job}, 500)
	return append(own, long...)
}

// With a TTL of 3 s, the share of each process is less than one call.
func (f *fleet) smallJobsAndLeader() []*mutex.Hold {
	own := f.take(f.process(2), "own/", 2, f.ttl)
	var jobs []*mutex.Session
	for range f.processes - 1 {
		jobs = append(jobs, f.process(0))
	}
	f.flood(jobs, 20)
	return own
}

// Each process holds locks and waits for others. The store stays slow if only one of them sends less.
func (f *fleet) peers() (own []*mutex.Hold) {
	taken := f.takenKeys(500)
	var peers []*mutex.Session
	for i := range f.processes {
		peers = append(peers, f.process(10))
		own = append(own, f.take(peers[i], fmt.Sprint("own/", i, "/"), 10, f.ttl)...)
		time.Sleep(700 * time.Millisecond) // so that their renewals are not in step
	}
	f.waitInVain(peers, taken)
	return own
}

// standbysFor is a leader beside processes that hold nothing, so that none of their renewals can come late.
func standbysFor(keys int) func(*fleet) []*mutex.Hold {
	return func(f *fleet) []*mutex.Hold {
		taken := f.takenKeys(keys)
		own := f.take(f.process(20), "own/", 20, f.ttl)
		var standbys []*mutex.Session
		for range f.processes - 1 {
			standbys = append(standbys, f.process(0))
		}
		f.waitInVain(standbys, taken)
		return own
	}
}

// The leader takes at once so many locks that their renewals need half of the store: 1,000 with a TTL of 10 s.
// The standby holds ten locks, and waits for the leader's.
func (f *fleet) leaderOfMany() []*mutex.Hold {
	many := make([]*mutex.Hold, f.perSecond*int(f.ttl.Seconds())/12)
	leader, standby := f.process(len(many)), f.process(10)
	own := f.take(standby, "own/", 10, f.ttl)
	ctx := f.begin()
	var callers sync.WaitGroup
	for i := range many {
		callers.Go(func() {
			key := fmt.Sprint("taken/", i)
			var err error
			if many[i], err = leader.Mutex(key).Hold(ctx); err != nil {
				f.t.Errorf("a free key was not locked: %v", err)
				return
			}
			time.Sleep(500 * time.Millisecond)
			_, _ = standby.Mutex(key).Hold(ctx)
		})
	}
	callers.Wait()
	if f.t.Failed() {
		f.t.FailNow()
	}
	return append(own, many...)
}
