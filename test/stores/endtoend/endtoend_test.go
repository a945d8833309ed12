// Package endtoend tests mutexes on real servers, as a program uses them.
package endtoend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// serverTimeout is how long a server may take to answer. It is far above the few seconds that a
// healthy server may need on a busy machine.
const serverTimeout = 20 * time.Second

// openBackend creates the clients and the backend of one process. Except for the timeouts, the
// clients use go-redis's defaults, not the settings that redis.Open would choose.
func openBackend(t testing.TB, servers []*redistest.Server) backend.Backend {
	t.Helper()
	return openBackendWith(t, servers, redis.Options{})
}

func openBackendWith(t testing.TB, servers []*redistest.Server, o redis.Options) backend.Backend {
	t.Helper()
	o.Quorum.NodeTimeout, o.MaxTTL = cmp.Or(o.Quorum.NodeTimeout, serverTimeout), longTTL
	var clients []goredis.UniversalClient
	for _, s := range servers {
		c := goredis.NewClient(&goredis.Options{Addr: s.Addr, ReadTimeout: o.Quorum.NodeTimeout})
		t.Cleanup(func() { c.Close() })
		clients = append(clients, c)
	}
	if len(clients) == 1 {
		b, err := redis.New(clients[0], &o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { mustClose(t, b) })
		return b
	}
	q, err := redis.NewQuorum(clients, &o)
	if err != nil {
		t.Fatal(err)
	}
	if err := q.DeclareNew(t.Context()); err != nil && !errors.Is(err, redis.ErrNotNew) {
		t.Fatal(err)
	}
	t.Cleanup(func() { mustClose(t, q) })
	return q
}

func mustClose(t testing.TB, c interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*serverTimeout)
	defer cancel()
	if err := c.Close(ctx); err != nil {
		t.Errorf("closing: %v", err)
	}
}

// longTTL is so long that no key expires during a test.
const longTTL = 3 * serverTimeout

func newSession(t testing.TB, b backend.Backend, o *mutex.Options) *mutex.Session {
	t.Helper()
	if o == nil {
		o = &mutex.Options{TTL: longTTL}
	}
	s, err := mutex.NewSession(b, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mustClose(t, s) })
	return s
}

// During a hold on five nodes, one node is killed, comes back empty, freezes, thaws, and is killed
// again. The hold is renewed after each event, and nobody else gets the lock.
func TestHoldSurvivesACrashingOrFrozenNode(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		t.Parallel()
		servers := redistest.Start(t, f, 5)
		o := &mutex.Options{TTL: longTTL, RenewEvery: 100 * time.Millisecond}
		h, err := newSession(t, openBackend(t, servers), o).Mutex("job").Hold(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		intruder := newSession(t, openBackend(t, servers), o).Mutex("job")
		stop := make(chan struct{})
		var tries atomic.Int64
		var watch sync.WaitGroup
		watch.Go(func() {
			for ; ; tries.Add(1) {
				select {
				case <-stop:
					return
				default:
				}
				if err := intruder.TryLock(t.Context()); err == nil {
					t.Errorf("a second holder, with token %d", intruder.Current().Token())
					intruder.Unlock(t.Context())
				}
				time.Sleep(20 * time.Millisecond)
			}
		})
		stopWatch := sync.OnceFunc(func() { close(stop); watch.Wait() })
		defer stopWatch()
		sick := servers[2]
		for _, disturb := range []func(){sick.Kill, sick.Restart, sick.Freeze, sick.Thaw, sick.Kill, sick.Restart} {
			disturb()
			// Wait for several renewals, and several attempts by the intruder. One of each would
			// not be enough, since they may have begun before the fault.
			for range 3 {
				for until, tried := h.Until(), tries.Load(); !h.Until().After(until) || tries.Load() == tried; {
					select {
					case <-h.Lost():
						t.Fatalf("lost: %v", h.Err())
					case <-time.After(10 * time.Millisecond):
					}
				}
			}
		}
		stopWatch()
		if err := h.Unlock(t.Context()); err != nil {
			t.Errorf("unlock: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), serverTimeout)
		defer cancel()
		next, err := intruder.Hold(ctx)
		if err != nil {
			t.Fatalf("the next holder: %v", err)
		}
		if next.Token() <= h.Token() {
			t.Errorf("token %d after %d", next.Token(), h.Token())
		}
		if err := next.Unlock(ctx); err != nil {
			t.Error(err)
		}
	})
}

// Lock and Unlock must not wait for frozen nodes while those nodes are a minority. No request times
// out here, so a call that waited for a frozen node would fail at the end of its Patience or lease.
func TestFrozenMinorityIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		t.Parallel()
		servers := redistest.Start(t, f, 5)
		var o redis.Options
		o.Quorum.NodeTimeout = time.Hour
		m := newSession(t, openBackendWith(t, servers, o), nil).Mutex("cycle")
		timeCycles(t, m, 200)
		for _, s := range servers[1:3] {
			s.Freeze()
			timeCycles(t, m, 600)
		}
		for _, s := range servers[1:3] {
			s.Thaw()
		}
		wantKeyGone(t, servers, "cycle")
	})
}

func timeCycles(t testing.TB, m *mutex.Leased, n int) []time.Duration {
	var took []time.Duration
	for range n {
		begun := time.Now()
		if err := m.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := m.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		took = append(took, time.Since(begun))
	}
	slices.Sort(took)
	return took
}

// wantKeyGone checks that the key disappears from every server. It allows serverTimeout for
// requests that are still in flight.
func wantKeyGone(t testing.TB, servers []*redistest.Server, key string) {
	t.Helper()
	deadline := time.Now().Add(serverTimeout)
	for _, s := range servers {
		for s.Look().Exists(t.Context(), key).Val() != 0 {
			if time.Now().After(deadline) {
				t.Errorf("%s still has the key", s.Addr)
				break
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
}

// Several clients, each with its own connections, increment a counter that only the lock protects.
// No increment may be lost, whether the lock is on one node or on five.
func TestCounterLosesNoUpdate(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		t.Parallel()
		for _, nodes := range []int{1, 5} {
			t.Run(fmt.Sprint(nodes), func(t *testing.T) {
				servers := redistest.StartStore(t, f, nodes)
				const clients, each = 6, 25
				counter := 0
				var all sync.WaitGroup
				for range clients {
					m := newSession(t, backend.Wrap(openBackend(t, servers), retry.Middleware(retry.FullJitter(5*time.Millisecond, 100*time.Millisecond))), nil).Mutex("counter")
					all.Go(func() {
						for range each {
							counted := false
							err := m.Do(t.Context(), func(context.Context) error {
								counter++
								counted = true
								return nil
							})
							// Tolerate ErrLost if the counter was incremented. On a busy machine a
							// release may time out, and its retry may find that the next holder has
							// the lock.
							if err != nil && !(counted && errors.Is(err, mutex.ErrLost)) {
								t.Error(err)
								return
							}
						}
					})
				}
				all.Wait()
				if counter != clients*each {
					t.Errorf("counted %d, want %d", counter, clients*each)
				}
				wantKeyGone(t, servers, "counter")
			})
		}
	})
}

// Other Redlock clients and distmutex exclude each other.
func TestPlainClientIsExcluded(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		t.Parallel()
		servers := redistest.Start(t, f, 3)
		m := newSession(t, openBackend(t, servers), nil).Mutex("shared")
		if err := m.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, s := range servers {
			// Wait until this server has the key. Lock returns as soon as a majority has it, and
			// the other servers follow a moment later.
			for end := time.Now().Add(10 * time.Second); s.Look().Exists(t.Context(), "shared").Val() == 0 && time.Now().Before(end); {
				time.Sleep(time.Millisecond)
			}
			if s.Client().SetNX(t.Context(), "shared", "plain", time.Minute).Val() {
				t.Errorf("%s let a plain client in", s.Addr)
			}
		}
		if err := m.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantKeyGone(t, servers, "shared")
		for _, s := range servers[:2] {
			s.Client().SetNX(t.Context(), "shared", "plain", time.Minute)
		}
		if err := m.TryLock(t.Context()); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("got %v while a plain client holds it, want ErrHeld", err)
		}
	})
}

// BenchmarkCycle is a Lock and an Unlock on five nodes, none, one or two of them
// frozen.
func BenchmarkCycle(b *testing.B) {
	for _, f := range redistest.Flavours() {
		for frozen := range 3 {
			b.Run(fmt.Sprintf("%s/frozen=%d", f, frozen), func(b *testing.B) {
				redistest.NeedsControl(b, f)
				servers := redistest.Start(b, f, 5)
				m := newSession(b, openBackend(b, servers), nil).Mutex("cycle")
				timeCycles(b, m, 100)
				for _, s := range servers[:frozen] {
					s.Freeze()
					// Thaw before the clients are closed, since closing waits for the server.
					b.Cleanup(s.Thaw)
				}
				timeCycles(b, m, 1000) // warm up until the quorum stops using frozen nodes
				b.ResetTimer()
				took := timeCycles(b, m, b.N)
				b.ReportMetric(float64(took[len(took)/2].Microseconds()), "µs/median")
				b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "µs/p99")
			})
		}
	}
}
