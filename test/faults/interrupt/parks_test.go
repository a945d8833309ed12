package interrupt

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// A jobStore returns a new client of one shared store, for one simulated process.
type jobStore func() backend.Backend

func memoryJobStore() jobStore {
	node := memory.New(nil)
	return func() backend.Backend { return remoteNode{new(network), node} }
}

func quorumJobStore() jobStore {
	a, b, c := memoryJobStore(), memoryJobStore(), memoryJobStore()
	return func() backend.Backend { return must(quorum.New([]backend.Backend{a(), b(), c()}, nil)) }
}

func casJobStore() jobStore {
	table := slowTable{newTable()}
	return func() backend.Backend { return must(cas.New(table, nil)) }
}

// slowTable is a table whose requests take time.
type slowTable struct{ *table }

func (s slowTable) Get(ctx context.Context, key string) (cas.Entry, error) {
	time.Sleep(oneWayLatency)
	return s.table.Get(ctx, key)
}

func (s slowTable) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	time.Sleep(oneWayLatency)
	return s.table.Swap(ctx, key, version, data)
}

// onEachStore runs f in a bubble for each kind of backend.
func onEachStore(t *testing.T, f func(t *testing.T, store jobStore, replicated bool)) {
	for name, newStore := range map[string]func() jobStore{"memory": memoryJobStore, "quorum": quorumJobStore, "cas": casJobStore} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { f(t, newStore(), name == "quorum") })
		})
	}
}

// startJobHost starts a simulated process. The hook before, if not nil, runs ahead of each backend
// call, and fails the call by returning an error. The process ends with the test, or when exit is
// called.
func startJobHost(t *testing.T, b backend.Backend, o mutex.Options, before func(backend.Call) error) (s *mutex.Session, exit func()) {
	if before != nil {
		b = backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if err := before(c); err != nil {
				return backend.Reply{}, err
			}
			return c.Next(ctx)
		}})(b)
	}
	o.Report = func(key string, err error) { t.Logf("Report(%s): %v", key, err) }
	s = must(mutex.NewSession(b, &o))
	exit = sync.OnceFunc(func() {
		if err := errors.Join(s.Close(context.Background()), backend.Close(context.Background(), b)); err != nil {
			t.Errorf("at the exit: %v", err)
		}
		time.Sleep(readTimeout)
	})
	t.Cleanup(exit)
	return s, exit
}

// runJob runs a job that takes d, unless another host has the key.
func runJob(s *mutex.Session, key string, minHold, d time.Duration) error {
	return s.Mutex(key).With(mutex.LockOptions{MinHold: minHold}).TryDo(context.Background(), func(context.Context) error {
		time.Sleep(d)
		return nil
	})
}

// A job runs under MinHold, and its process exits. However long the job took, another host must
// find the key locked until MinHold ends, and free just afterwards.
func TestKeyIsFreeWhenMinHoldEnds(t *testing.T) {
	onEachStore(t, func(t *testing.T, store jobStore, _ bool) {
		const minHold = 55 * time.Second
		other, _ := startJobHost(t, store(), mutex.Options{}, nil)
		for d := 40 * time.Second; d < minHold; d += time.Second {
			begin := time.Now()
			var host sync.WaitGroup
			host.Go(func() {
				s, exit := startJobHost(t, store(), mutex.Options{}, nil)
				defer exit()
				if err := runJob(s, key, minHold, d); err != nil {
					t.Errorf("the job of %v: %v", d, err)
				}
			})
			time.Sleep(minHold - 10*time.Millisecond)
			if err := runJob(other, key, 0, 0); !errors.Is(err, mutex.ErrHeld) {
				t.Errorf("after a job of %v, just before the end of MinHold: %v", d, err)
			}
			time.Sleep(time.Until(begin.Add(minHold + 2*backend.Drift(minHold))))
			if err := runJob(other, key, 0, 0); err != nil {
				t.Errorf("after a job of %v and MinHold: %v", d, err)
			}
			host.Wait()
			time.Sleep(ttl)
		}
	})
}

// On a quorum, a session periodically repeats the Park of each key that MinHold keeps locked. On
// this slow store, one round of those calls takes far longer than a TTL. A running job's lease must
// still be renewed in time.
func TestParksDelayNoRenewal(t *testing.T) {
	onEachStore(t, func(t *testing.T, store jobStore, replicated bool) {
		const parks = 2000
		var slow atomic.Bool
		var repeats atomic.Int64
		serving := make(chan struct{}, 64)
		s, _ := startJobHost(t, store(), mutex.Options{}, func(c backend.Call) error {
			serving <- struct{}{}
			defer func() { <-serving }()
			if c.Op == backend.OpPark && slow.Load() {
				repeats.Add(1)
				time.Sleep(3 * time.Second)
			}
			return nil
		})
		for i := range parks {
			if err := runJob(s, fmt.Sprint("order/", i), 24*time.Hour, 0); err != nil {
				t.Fatal(err)
			}
		}
		slow.Store(true)
		if err := runJob(s, key, 0, time.Minute); err != nil {
			t.Errorf("beside %d parks: %v", parks, err)
		}
		if n := repeats.Load(); n > 0 != replicated {
			t.Errorf("%d parks were repeated", n)
		}
		slow.Store(false)
		time.Sleep(3 * time.Second)
	})
}

func TestRevokeIsQuickAfterParksHaveFailed(t *testing.T) {
	for _, failures := range []int64{1, 20, 1 << 30} {
		t.Run(fmt.Sprint(failures), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, store jobStore, _ bool) {
				var parks atomic.Int64
				s, _ := startJobHost(t, store(), mutex.Options{}, func(c backend.Call) error {
					if c.Op == backend.OpPark && parks.Add(1) <= failures {
						return errNoAnswer
					}
					return nil
				})
				if err := runJob(s, key, 23*time.Hour, 0); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				operator, _ := startJobHost(t, store(), mutex.Options{}, nil)
				seen, err := operator.Inspect(t.Context(), key)
				if err != nil || !seen.Held || seen.Parked != (parks.Load() > failures) || failures < 100 && !seen.Parked {
					t.Fatalf("after %d calls of Park: %+v, %v", parks.Load(), seen, err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), ttl+time.Second)
				defer cancel()
				if err := operator.Revoke(ctx, key, seen.Token); err != nil {
					t.Error(err)
				}
				if err := runJob(operator, key, 0, 0); err != nil {
					t.Errorf("after Revoke: %v", err)
				}
				time.Sleep(ttl) // time for the session to learn of the revocation
			})
		})
	}
}

func TestNextLeaderFollowsAtOnceDespiteMinHold(t *testing.T) {
	onEachStore(t, func(t *testing.T, store jobStore, _ bool) {
		for host := range 2 {
			s, exit := startJobHost(t, store(), mutex.Options{MinHold: time.Hour}, nil)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if err := s.Mutex(key).Lead(ctx, func(context.Context) error { return nil }); err != nil {
				t.Errorf("host %d: %v", host+1, err)
			}
			cancel()
			exit()
		}
	})
}

// statelessBackend grants everything and stores nothing, so that only the session's memory is
// measured.
type statelessBackend struct{ requests *atomic.Int64 }

func (f statelessBackend) count() error { f.requests.Add(1); return nil }

func (f statelessBackend) Acquire(_ context.Context, l backend.Lease) (backend.Lease, error) {
	return l, f.count()
}
func (f statelessBackend) Renew(context.Context, backend.Lease) error   { return f.count() }
func (f statelessBackend) Release(context.Context, backend.Lease) error { return f.count() }
func (statelessBackend) MaxTTL() time.Duration                          { return maxTTL }
func (f statelessBackend) Park(context.Context, backend.Lease, time.Duration, backend.Holder) error {
	return f.count()
}

func TestParkedKeysCostNothing(t *testing.T) {
	keys := 20_000
	if effort.IsLong() {
		keys = 1_000_000
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		s, exit := startJobHost(t, statelessBackend{&requests}, mutex.Options{}, nil)
		before := heap()
		for i := range keys {
			if err := runJob(s, fmt.Sprint("order/", i), 24*time.Hour, 0); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		grown := heap() - before
		t.Logf("%d parks keep %d bytes", keys, grown)
		if grown > 1<<20 {
			t.Fatal("want less than a megabyte")
		}
		time.Sleep(25 * time.Hour)
		exit()
		if n := requests.Load(); n != 2*int64(keys) {
			t.Errorf("%d requests for %d keys; want an Acquire and a Park for each", n, keys)
		}
	})
}
