// Package mutextest is for the tests of programs that take locks. It has a store in memory on which
// a test can cause an outage, or take a lock from its holder.
//
// Use it in a bubble of package testing/synctest, where terms and time-outs pass at once.
package mutextest

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/hooks"
	"github.com/distmutex/distmutex/mutex"
)

var errDown = backend.Unavailable(errors.New("the test has stopped the store"))

// Store keeps the locks of one test. Its methods may be called concurrently.
type Store struct {
	t     testing.TB
	locks *memory.Backend

	mu        sync.Mutex
	outages   int             // the number of outages from Down that have not ended
	uptime    context.Context // ends when an outage begins
	endUptime context.CancelFunc
}

// New returns an empty store that is up. In a synctest bubble, pass the bubble's t.
func New(t testing.TB) *Store {
	s := &Store{t: t, locks: memory.New(nil)}
	s.uptime, s.endUptime = context.WithCancel(context.Background())
	return s
}

// Session returns a new session, which stands for one process. It is closed when the test ends. Bad
// options end the test.
func (s *Store) Session(o *mutex.Options) *mutex.Session {
	s.t.Helper()
	session, err := mutex.NewSession(s.Backend(), o)
	if err != nil {
		s.t.Fatal("mutextest:", err)
	}
	s.t.Cleanup(func() {
		ended, cancel := context.WithCancel(context.Background())
		cancel()                 // with an ended context, Close does not wait for a MinHold
		_ = session.Close(ended) // ignore the error, since nobody uses the store any more
	})
	return session
}

// Backend returns the store for code that adds layers, or makes and closes its own session.
func (s *Store) Backend() backend.Backend {
	return backend.Wrap(testBackend{s.locks, s.t.Context()}, backend.NewLayer(backend.Hooks{Around: s.serve}))
}

// testBackend tells its sessions when the test has ended, so that a Locker that the test has left
// locked does not panic in a later test.
type testBackend struct {
	*memory.Backend
	test context.Context
}

var _ hooks.TestStore = testBackend{}

func (b testBackend) TestEnded() bool { return b.test.Err() != nil }

// Down begins an outage, which lasts until up is called or the test ends. All calls fail with
// [backend.ErrUnavailable], including calls that are already waiting. The store keeps its locks,
// and they still expire. So a holder survives a short outage, and loses its lock in a long outage.
//
// Outages may overlap, and up may be called more than once.
func (s *Store) Down() (up func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outages++
	s.endUptime()
	up = sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.outages--
		if s.outages == 0 {
			s.uptime, s.endUptime = context.WithCancel(context.Background())
		}
	})
	s.t.Cleanup(up)
	return up
}

// Lose takes the lock of key from its holder, or from all its readers. They learn of that at their
// next renewal or Unlock, and others can have the key when its term has ended. The test fails if
// key is free.
//
// key is the name in the store: the slots of the semaphore "pool" are "pool#0", "pool#1" and so on.
func (s *Store) Lose(key string) {
	s.t.Helper()
	ctx := context.Background()
	err := backend.ErrLost
	for errors.Is(err, backend.ErrLost) { // the key may change hands between the two calls
		var seen backend.Inspection
		if seen, err = s.locks.Inspect(ctx, key); seen.Held {
			_, err = s.locks.Revoke(ctx, key, seen.Token)
		} else if err == nil {
			err = errors.New("nobody holds it")
		}
	}
	if err != nil {
		s.t.Errorf("mutextest: Lose(%q): %v", key, err)
	}
}

// serve passes a call to the store, unless an outage prevents or interrupts it.
func (s *Store) serve(ctx context.Context, c backend.Call) (backend.Reply, error) {
	s.mu.Lock()
	uptime := s.uptime
	s.mu.Unlock()
	if uptime.Err() != nil {
		return backend.Reply{}, errDown
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(uptime, func() { cancel(errDown) })
	defer stop()
	reply, err := c.Next(ctx)
	if errors.Is(err, context.Canceled) && errors.Is(context.Cause(ctx), errDown) {
		return reply, errDown
	}
	return reply, err
}
