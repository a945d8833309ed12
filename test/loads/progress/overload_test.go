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
	name              string
	requestsPerSecond int // the store's capacity
	processes         int // how many processes use the store during the overload
	newStore          func(*serialServer) func() (backend.Backend, error)
	runLoad           func(*overloadRun) []*mutex.Hold // returns the holds that should have lasted
}

var (
	batchJobOverload = overload{"batch job and leader", 150, 2, etcdLikeStore, (*overloadRun).batchJobAndLeader}
	overloads        = []overload{
		batchJobOverload,
		{
			name: "batch job with many long locks", requestsPerSecond: 400, processes: 2, newStore: etcdLikeStore,
			runLoad: (*overloadRun).longTTLJobAndLeader,
		},
		{name: "24 batch jobs", requestsPerSecond: 150, processes: 25, newStore: etcdLikeStore, runLoad: (*overloadRun).smallJobsAndLeader},
		{name: "peers", requestsPerSecond: 400, processes: 4, newStore: throttledCASStore, runLoad: (*overloadRun).allHoldAndWait},
		{name: "1 standby", requestsPerSecond: 250, processes: 2, newStore: throttledCASStore, runLoad: leaderAndStandbys(1000)},
		{name: "4 standbys", requestsPerSecond: 250, processes: 5, newStore: throttledCASStore, runLoad: leaderAndStandbys(250)},
		{name: "16 standbys", requestsPerSecond: 250, processes: 17, newStore: throttledCASStore, runLoad: leaderAndStandbys(150)},
		{name: "leader of many and standby", requestsPerSecond: 1200, processes: 2, newStore: throttledCASStore, runLoad: (*overloadRun).leaderWithManyLocks},
	}
)

func TestRecommendedMaxInFlightLosesNoLocks(t *testing.T) {
	effort.Full(t, "overloads that several processes share")
	for _, o := range overloads {
		for _, ttl := range []time.Duration{10 * time.Second, 3 * time.Second} {
			t.Run(fmt.Sprintf("%s/TTL %v", o.name, ttl), func(t *testing.T) {
				byRule := func(heldLocks int) int { return progress.MaxInFlight(o.requestsPerSecond, o.processes, ttl, heldLocks) }
				if losses := o.run(t, ttl, byRule); len(losses) > 0 {
					t.Errorf("%d locks were lost, such as: %v", len(losses), losses[0])
				}
			})
		}
	}
}

// With the default MaxInFlight, this load must lose locks, which proves that it overloads the
// store. Each error must say "no answer", since a holder can't tell an overload from a frozen
// store. A user who looks up those words in troubleshooting.md is pointed to MaxInFlight.
func TestLockLostInOverloadReportsNoAnswer(t *testing.T) {
	effort.Full(t, "an overload that several processes share")
	losses := batchJobOverload.run(t, 10*time.Second, func(int) int { return 0 })
	if len(losses) == 0 {
		t.Fatal("the default limit has kept all locks, so doc/guarantees.md promises too little")
	}
	for _, err := range losses {
		if !strings.Contains(err.Error(), "no answer") {
			t.Errorf("the error does not lead to the rule: %v", err)
		}
	}
}

// run runs the overload scenario, and returns the error of each hold that was lost.
func (o overload) run(t *testing.T, ttl time.Duration, maxInFlight func(heldLocks int) int) (losses []error) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let the backends' last requests end
		w := &serialServer{busy: make(chan struct{}, 1)}
		f := &overloadRun{overload: o, t: t, server: w, open: o.newStore(w), ttl: ttl, maxInFlight: maxInFlight}
		for _, h := range o.runLoad(f) {
			if err := h.Err(); err != nil {
				losses = append(losses, err)
			}
		}
		w.serviceTime.Store(0)
	})
	return losses
}

// serialServer is the part of a store that serves one request at a time, in order. It skips
// requests whose caller has given up.
type serialServer struct {
	busy        chan struct{}
	serviceTime atomic.Int64 // the time.Duration that one request takes
}

func (w *serialServer) serve(ctx context.Context) error {
	time.Sleep(time.Millisecond) // network latency
	select {
	case w.busy <- struct{}{}:
		time.Sleep(time.Duration(w.serviceTime.Load()))
		<-w.busy
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// etcdLikeStore is a store on which each call but a release takes two requests, as on etcd.
func etcdLikeStore(w *serialServer) func() (backend.Backend, error) {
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

// throttledCASStore is a store of package cas, whose waiters poll.
func throttledCASStore(w *serialServer) func() (backend.Backend, error) {
	store := throttledTable{newMemoryTable(), w}
	return func() (backend.Backend, error) { return cas.New(store, nil) }
}

type throttledTable struct {
	table  *memoryTable
	server *serialServer
}

func (s throttledTable) Get(ctx context.Context, key string) (cas.Entry, error) {
	if err := s.server.serve(ctx); err != nil {
		return cas.Entry{}, err
	}
	return s.table.Get(ctx, key)
}

func (s throttledTable) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	if err := s.server.serve(ctx); err != nil {
		return "", err
	}
	return s.table.Swap(ctx, key, version, data)
}

// overloadRun is one run of an overload.
type overloadRun struct {
	overload
	t           *testing.T
	server      *serialServer
	open        func() (backend.Backend, error)
	ttl         time.Duration
	maxInFlight func(heldLocks int) int
}

// newSession returns a session with its own backend, for a process that keeps heldLocks locks for a
// long time.
func (f *overloadRun) newSession(heldLocks int) *mutex.Session {
	b, err := f.open()
	if err != nil {
		f.t.Fatal(err)
	}
	s, err := mutex.NewSession(b, &mutex.Options{TTL: f.ttl, MaxInFlight: f.maxInFlight(heldLocks), Report: func(string, error) {}})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() {
		_ = s.Close(context.Background()) // Close fails if locks were lost
		shutDown(b)
	})
	return s
}

// mustLockKeys locks n keys, one after another.
func (f *overloadRun) mustLockKeys(s *mutex.Session, prefix string, n int, ttl time.Duration) (holds []*mutex.Hold) {
	for i := range n {
		h, err := s.Mutex(fmt.Sprint(prefix, i)).With(mutex.LockOptions{TTL: ttl}).Hold(f.t.Context())
		if err != nil {
			f.t.Fatal(err)
		}
		holds = append(holds, h)
	}
	return holds
}

// keysHeldElsewhere locks n keys in an extra process, which sends nothing during the overload.
func (f *overloadRun) keysHeldElsewhere(n int) []*mutex.Hold {
	return f.mustLockKeys(f.newSession(0), "taken/", n, time.Hour)
}

// beginOverload limits the store's capacity, which was unlimited until now. The overload lasts
// until the returned context ends.
func (f *overloadRun) beginOverload() context.Context {
	f.server.serviceTime.Store(int64(time.Second) / int64(f.requestsPerSecond))
	ctx, cancel := context.WithTimeout(f.t.Context(), 40*time.Second)
	f.t.Cleanup(cancel)
	return ctx
}

// waitForHeldKeys lets each session wait for each of the taken keys.
func (f *overloadRun) waitForHeldKeys(sessions []*mutex.Session, taken []*mutex.Hold) {
	ctx := f.beginOverload()
	var waiters sync.WaitGroup
	for _, s := range sessions {
		for _, h := range taken {
			waiters.Go(func() { _, _ = s.Mutex(h.Key()).Hold(ctx) })
		}
	}
	waiters.Wait()
}

// flood makes each session lock and unlock the given number of free keys concurrently, until the
// overload ends.
func (f *overloadRun) flood(sessions []*mutex.Session, keys int) {
	ctx := f.beginOverload()
	var workers sync.WaitGroup
	for p, s := range sessions {
		for i := range keys {
			workers.Go(func() {
				for sleep.For(ctx, time.Millisecond) {
					if h, err := s.Mutex(fmt.Sprint("free/", p, "/", i)).Hold(ctx); err == nil {
						// Ignore the error: the test does not check whether these locks are lost.
						_ = h.Unlock(context.Background())
					}
				}
			})
		}
	}
	workers.Wait()
}

// batchJobAndLeader floods the store with a batch job while a leader holds locks. The job's holds
// are too short to need renewals, so no late renewal tells the job that it overloads the store.
func (f *overloadRun) batchJobAndLeader() []*mutex.Hold {
	own := f.mustLockKeys(f.newSession(20), "own/", 20, f.ttl)
	f.flood([]*mutex.Session{f.newSession(0)}, 500)
	return own
}

// longTTLJobAndLeader floods the store with a batch job while a leader holds locks. The job
// also holds 900 locks with ten times the TTL, which need as many renewals as 90 ordinary locks.
func (f *overloadRun) longTTLJobAndLeader() []*mutex.Hold {
	own := f.mustLockKeys(f.newSession(5), "own/", 5, f.ttl)
	job := f.newSession(90)
	long := f.mustLockKeys(job, "long/", 900, 10*f.ttl)
	f.flood([]*mutex.Session{job}, 500)
	return append(own, long...)
}

// smallJobsAndLeader runs many small jobs beside a leader. With a TTL of 3 s, even one call in
// flight exceeds a process's share of the store's capacity.
func (f *overloadRun) smallJobsAndLeader() []*mutex.Hold {
	own := f.mustLockKeys(f.newSession(2), "own/", 2, f.ttl)
	var jobs []*mutex.Session
	for range f.processes - 1 {
		jobs = append(jobs, f.newSession(0))
	}
	f.flood(jobs, 20)
	return own
}

// allHoldAndWait runs a load in which each process holds some locks and waits for many others. No
// single process can end this overload by sending fewer requests.
func (f *overloadRun) allHoldAndWait() (own []*mutex.Hold) {
	taken := f.keysHeldElsewhere(500)
	var peers []*mutex.Session
	for i := range f.processes {
		peers = append(peers, f.newSession(10))
		own = append(own, f.mustLockKeys(peers[i], fmt.Sprint("own/", i, "/"), 10, f.ttl)...)
		time.Sleep(700 * time.Millisecond) // keep the peers' renewals out of step
	}
	f.waitForHeldKeys(peers, taken)
	return own
}

// leaderAndStandbys returns a load with one leader, and standbys that wait for the given number of
// keys. The standbys hold no locks, so no late renewal tells them of the overload.
func leaderAndStandbys(keys int) func(*overloadRun) []*mutex.Hold {
	return func(f *overloadRun) []*mutex.Hold {
		taken := f.keysHeldElsewhere(keys)
		own := f.mustLockKeys(f.newSession(20), "own/", 20, f.ttl)
		var standbys []*mutex.Session
		for range f.processes - 1 {
			standbys = append(standbys, f.newSession(0))
		}
		f.waitForHeldKeys(standbys, taken)
		return own
	}
}

// leaderWithManyLocks has a leader take so many locks at once that their renewals need half of the
// store's capacity: 1,000 with a TTL of 10 s. The standby holds ten locks, and waits for the
// leader's locks.
func (f *overloadRun) leaderWithManyLocks() []*mutex.Hold {
	many := make([]*mutex.Hold, f.requestsPerSecond*int(f.ttl.Seconds())/12)
	leader, standby := f.newSession(len(many)), f.newSession(10)
	own := f.mustLockKeys(standby, "own/", 10, f.ttl)
	ctx := f.beginOverload()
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
