package redis_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// The servers of a Ring are independent, so wake-ups and readers must work on each of them.
func TestRingAsOneNode(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		servers := redistest.Start(t, f, 2)
		runSuiteOnSelectedFlavour(t, 1, f, func(t testing.TB) *redis.Backend { return newBackendOwningClient(t, ringOf(servers, time.Minute)) })
		ring := ringOf(servers, time.Minute)
		b, other := newBackendOwningClient(t, ring), newBackendOwningClient(t, ringOf(servers, time.Minute))
		for _, s := range servers {
			key := keyOnShard(t, ring, s)
			wantReleaseWakes(t, b, other, key)
			checkReaderWriterTurns(t, b, other, mustAcquire(t, b, newReaderLease(key, 30*time.Second)))
		}
	})
}

func TestRingThatIsDownIsUnavailable(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		ring := ringOf([]*redistest.Server{s}, 10*time.Millisecond)
		b := newBackendOwningClient(t, ring)
		held := mustAcquire(t, b, newLease("k", time.Second))
		s.Kill()
		eventually(t, "the ring knows that it is down", func() bool { return ring.Len() == 0 })
		for op, call := range callsByVerb(b, held) {
			if err := call(t.Context()); !errors.Is(err, backend.ErrUnavailable) || errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrLost) {
				t.Errorf("%s: got %v, want ErrUnavailable", op, err)
			}
		}
	})
}

func TestRingWithAWrongPasswordIsNoOutage(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		if err := s.Look().ConfigSet(t.Context(), "requirepass", "hush").Err(); err != nil {
			t.Fatal(err)
		}
		ring := ringOf([]*redistest.Server{s}, 10*time.Millisecond)
		b := newBackendOwningClient(t, ring)
		eventually(t, "the ring has given up its server", func() bool { return ring.Len() == 0 })
		if _, err := b.Acquire(t.Context(), newLease("k", time.Second)); err == nil || errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v, want a permanent error", err)
		}
	})
}

// One server of three dies. Its keys are unavailable, although the Ring would send them to another
// server, which knows nothing of their locks. The locks on the other servers are unaffected.
func TestRingMovesNoKeyOfADeadServer(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		servers, ctx := redistest.Start(t, f, 3), t.Context()
		ring := ringOf(servers, 20*time.Millisecond)
		b := newBackendWithOptions(t, ring, unguardedOptions()) // needs no pause after the restart
		key, elsewhere := keyOnShard(t, ring, servers[0]), keyOnShard(t, ring, servers[1])
		loses := mustAcquire(t, b, newLease(key, 30*time.Second))
		keeps := mustAcquire(t, b, newLease(elsewhere, 30*time.Second))

		servers[0].Kill()
		eventually(t, "the Ring has set the server aside", func() bool { return ring.Len() == 2 })
		for _, key := range []string{key, "{" + key + "}tagged"} {
			for op := range callsByVerb(b, backend.Lease{}) {
				call := callsByVerb(b, newLease(key, time.Second))[op]
				if err := call(ctx); !errors.Is(err, backend.ErrUnavailable) {
					t.Errorf("%s of %q: got %v, want ErrUnavailable", op, key, err)
				}
			}
		}
		if got := slices.Concat(lockKeys(t, servers[1].Look()), lockKeys(t, servers[2].Look())); !slices.Equal(got, []string{elsewhere}) {
			t.Errorf("the other servers have %q", got)
		}
		if err := b.Renew(ctx, keeps); err != nil {
			t.Errorf("renew what another server has: %v", err)
		}

		servers[0].Restart()
		if next := mustAcquireRetrying(t, b, newLease(key, 30*time.Second)); next.Token <= loses.Token {
			t.Errorf("token %d came after %d", next.Token, loses.Token)
		}
	})
}

func ringOf(servers []*redistest.Server, heartbeat time.Duration) *goredis.Ring {
	addrs := map[string]string{}
	for _, s := range servers {
		addrs[s.Addr] = s.Addr
	}
	return goredis.NewRing(&goredis.RingOptions{Addrs: addrs, ReadTimeout: redistest.Patience, HeartbeatFrequency: heartbeat})
}

func keyOnShard(t *testing.T, ring *goredis.Ring, s *redistest.Server) string {
	t.Helper()
	for i := range 1000 {
		key := fmt.Sprint("key", i)
		if shard, err := ring.GetShardClientForKey(key); err == nil && shard.Options().Addr == s.Addr {
			return key
		}
	}
	t.Fatalf("no key on %s", s.Addr)
	return ""
}
