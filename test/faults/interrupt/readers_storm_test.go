package interrupt

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// A transport takes one request of a process to its store, and returns the error that the process
// sees.
type transport func(ctx context.Context, request func() error) error

// stormStores has a constructor for each kind of store. Each constructor returns a function that
// connects a simulated process to the new store.
var stormStores = map[string]func() func(transport) backend.Backend{
	"memory":            func() func(transport) backend.Backend { return stormNode(memory.New(nil)) },
	"exclusive":         func() func(transport) backend.Backend { return stormNode(exclusiveOnlyBackend{memory.New(nil)}) },
	"cas":               func() func(transport) backend.Backend { return stormTable(true) },
	"cas-without-clock": func() func(transport) backend.Backend { return stormTable(false) },
	"quorum": func() func(transport) backend.Backend {
		a, b, c := stormNode(memory.New(nil)), stormNode(memory.New(nil)), stormNode(memory.New(nil))
		return func(carry transport) backend.Backend {
			return must(quorum.New([]backend.Backend{a(carry), b(carry), c(carry)}, nil))
		}
	},
}

func stormNode(node backend.Backend) func(transport) backend.Backend {
	return func(carry transport) backend.Backend {
		return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (r backend.Reply, _ error) {
			var answer error
			if err := carry(ctx, func() error { r, answer = c.Next(ctx); return nil }); err != nil {
				return backend.Reply{}, err
			}
			return r, answer
		}})(node)
	}
}

// exclusiveOnlyBackend supports neither readers nor Wait.
type exclusiveOnlyBackend struct{ backend.Backend }

func (e exclusiveOnlyBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	want.Reader = false
	return e.Backend.Acquire(ctx, want)
}

func stormTable(clock bool) func(transport) backend.Backend {
	table := slowTable{newTable()}
	return func(carry transport) backend.Backend { return must(cas.New(remoteTable{table, carry, clock}, nil)) }
}

type remoteTable struct {
	table slowTable
	send  transport
	clock bool
}

func (f remoteTable) Get(ctx context.Context, key string) (e cas.Entry, err error) {
	err = f.send(ctx, func() (err error) { e, err = f.table.Get(ctx, key); return err })
	if !f.clock {
		e.Earliest, e.Latest = time.Time{}, time.Time{}
	}
	return e, err
}

func (f remoteTable) Swap(ctx context.Context, key, version string, data []byte) (next string, err error) {
	err = f.send(ctx, func() (err error) { next, err = f.table.Swap(ctx, key, version, data); return err })
	return next, err
}

// storm injects the faults of one run, and checks its holds.
type storm struct {
	t          *testing.T
	faultsOver atomic.Bool
	down       atomic.Bool // true while the store restarts

	mu          sync.Mutex
	activeHolds map[*mutex.Hold]bool // true for a writer's hold
	token       backend.Token
	sawOverlap  bool
}

const stormTTL = 2 * time.Second

// transport returns a transport that loses some requests and replies, and sometimes pauses its
// process for longer than a term.
func (s *storm) transport(dead *atomic.Bool) transport {
	var resumes atomic.Int64
	return func(ctx context.Context, request func() error) error {
		roll := rand.IntN(400)
		if s.faultsOver.Load() {
			roll = 400
		}
		err := errNoAnswer
		sleep.For(ctx, time.Until(time.Unix(0, resumes.Load())))
		if ctx.Err() == nil && roll >= 4 && !dead.Load() && !s.down.Load() {
			time.Sleep(oneWayLatency)
			if answer := request(); roll >= 12 && !dead.Load() {
				err = answer
			}
		}
		if roll == 12 {
			resumes.Store(time.Now().Add(stormTTL * 3 / 2).UnixNano())
		}
		if err == errNoAnswer {
			sleep.For(ctx, readTimeout/5)
		}
		if sleep.For(ctx, time.Until(time.Unix(0, resumes.Load()))+oneWayLatency) {
			return err
		}
		return ctx.Err()
	}
}

// enter registers a hold until leave is called. It fails the test if a writer overlaps another
// valid hold, or if a writer's token has not increased.
func (s *storm) enter(h *mutex.Hold, writes bool) (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.Err() != nil {
		return func() {}
	}
	for other, otherWrites := range s.activeHolds {
		if other.Err() != nil {
			continue
		}
		if s.sawOverlap = true; writes || otherWrites {
			s.t.Errorf("a hold that writes (%v) has begun beside one that writes (%v)", writes, otherWrites)
		}
	}
	if writes {
		if h.Token() <= s.token {
			s.t.Errorf("a writer has the token %d after %d", h.Token(), s.token)
		}
		s.token = h.Token()
	}
	s.activeHolds[h] = writes
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.activeHolds, h)
	}
}

// process simulates a process with three goroutines: two readers, and a third that is a writer if
// writes is set. It returns when ctx ends, or once the faults are over and each goroutine has held
// the lock three more times.
func (s *storm) process(ctx context.Context, connect func(transport) backend.Backend, writes bool) {
	var dead atomic.Bool
	defer context.AfterFunc(ctx, func() { dead.Store(true) })()
	b := connect(s.transport(&dead))
	locks := must(mutex.NewSession(b, &mutex.Options{TTL: stormTTL, Patience: time.Hour, Report: func(string, error) {}}))
	var callers sync.WaitGroup
	for _, writes := range []bool{false, false, writes} {
		do := locks.RWMutex(key).RDo
		if writes {
			do = locks.RWMutex(key).Do
		}
		callers.Go(func() {
			for turns := 0; turns < 3 && ctx.Err() == nil; sleep.For(ctx, rand.N(stormTTL/2)) {
				calm := s.faultsOver.Load()
				err := do(ctx, func(ctx context.Context) error {
					defer s.enter(mutex.FromContext(ctx), writes)()
					work := rand.N(100 * time.Millisecond)
					if rand.IntN(20) == 0 {
						work = stormTTL * 3 / 2
					}
					sleep.For(ctx, work)
					return nil
				})
				if calm && err == nil {
					turns++
				}
			}
		})
	}
	callers.Wait()
	_ = locks.Close(context.Background())
	_ = backend.Close(context.Background(), b)
}

// Processes read and write while messages are lost, processes pause and are killed, and the store
// restarts with its data. No writer may overlap another hold, and every caller must get the lock
// again afterwards.
func TestReadersAndWritersInAStorm(t *testing.T) {
	runs := 1
	if effort.IsLong() {
		runs = 40
	}
	for name, newStore := range stormStores {
		for run := range runs {
			t.Run(fmt.Sprint(name, "/", run), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { runStorm(t, newStore()) })
			})
		}
	}
}

func runStorm(t *testing.T, connect func(transport) backend.Backend) {
	s := &storm{t: t, activeHolds: map[*mutex.Hold]bool{}}
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	var processes sync.WaitGroup
	var kill [4]context.CancelFunc
	start := func(i int) {
		ctx, cancel := context.WithCancel(ctx)
		kill[i] = cancel
		processes.Go(func() { s.process(ctx, connect, i%2 == 0) })
	}
	for i := range kill {
		start(i)
	}
	for round := range 6 {
		time.Sleep(rand.N(5 * stormTTL))
		kill[round%len(kill)]()
		start(round % len(kill))
		s.down.Store(round%2 == 0)
		time.Sleep(rand.N(2 * stormTTL))
		s.down.Store(false)
	}
	s.faultsOver.Store(true)
	if processes.Wait(); ctx.Err() != nil {
		t.Errorf("%v were not enough for all callers to get three turns after the storm", hangLimit)
	}
	if !s.sawOverlap {
		t.Error("no two readers were ever inside together")
	}
	time.Sleep(time.Minute) // time for the last requests to end
}
