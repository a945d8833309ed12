package redis_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// A delayed duplicate of the old owner's acquire arrives after the new holder has released. The
// server must refuse it.
func TestTransferLeavesATombstoneForTheOldOwner(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		giver, importer := newBackend(t, defaultClient(t, s.Addr)), newBackend(t, defaultClient(t, s.Addr))
		want := newLease("job", 10*time.Second)
		held := mustAcquire(t, giver, want)
		got, err := importer.Transfer(t.Context(), held, newLease("job", 20*time.Second))
		if err != nil || got.Token <= held.Token {
			t.Fatalf("transfer: token %d after %d, %v", got.Token, held.Token, err)
		}
		if left := s.Client().PTTL(t.Context(), "job").Val(); left <= held.TTL {
			t.Errorf("the term is %v, want the new holder's", left)
		}
		mustRelease(t, importer, got)
		if _, err := newBackend(t, defaultClient(t, s.Addr)).Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("the late copy: %v, want ErrHeld", err)
		}
	})
}

// Waiters are notified when the new holder unlocks, although they began to wait for the old holder.
func TestTransferKeepsTheQueue(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, defaultClient(t, s.Addr))
		held, waits := mustAcquire(t, b, newLease("job", 20*time.Second)), newLease("job", 20*time.Second)
		next := make(chan backend.Lease, 1)
		go func() {
			got, err := b.Wait(t.Context(), waits)
			if err != nil {
				t.Errorf("wait: %v", err)
			}
			next <- got
		}()
		eventually(t, "one waits", func() bool { return mustInspect(t, b, "job").Waiting == 1 })
		held, err := b.Transfer(t.Context(), held, newLease("job", 20*time.Second))
		if err != nil {
			t.Fatal(err)
		}
		mustRelease(t, b, held)
		if got := <-next; got.Token <= held.Token {
			t.Errorf("the next has token %d after %d", got.Token, held.Token)
		}
		mustRelease(t, b, waits)
	})
}

// A hold is exported from one session and imported into another, on one server and on three.
func TestAHoldMovesBetweenSessionsOnServers(t *testing.T) {
	onEachFlavour(t, func(t *testing.T, f redistest.Flavour) {
		for _, nodes := range []int{1, 3} {
			addrs := redistest.Addrs(redistest.Start(t, f, nodes))
			open := func() *mutex.Session {
				t.Helper()
				var b backend.Backend = newBackend(t, defaultClient(t, addrs[0]))
				if nodes > 1 {
					q := newUndeclaredQuorum(t, addrs, &redis.Options{Unguarded: true})
					b = q
				}
				s, err := mutex.NewSession(b, nil)
				if err != nil {
					t.Fatal(err)
				}
				return s
			}
			giver, worker := open(), open()
			first, err := giver.Mutex("job").Hold(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			c, _, err := first.Export(t.Context(), 20*time.Second)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(first.Unlock(t.Context()), giver.Close(t.Context())); err != nil {
				t.Error(err)
			}
			h, err := worker.Import(t.Context(), c)
			if err != nil {
				t.Fatalf("%d servers: %v", nodes, err)
			}
			if h.Token() <= first.Token() {
				t.Errorf("token %d after %d", h.Token(), first.Token())
			}
			if _, err := worker.Import(t.Context(), c); !errors.Is(err, mutex.ErrLost) {
				t.Errorf("used twice: %v, want ErrLost", err)
			}
			if err := h.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}
