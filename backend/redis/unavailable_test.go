package redis_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// What is likely to pass is marked, and says whether anything was sent.
func TestServerThatIsAwayIsUnavailable(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) { o.MaxRetries = -1 }))
		held := mustAcquire(t, b, lease("k", 20*time.Second))
		s.Kill()
		_, first := b.Acquire(t.Context(), lease("k", time.Second)) // perhaps on a connection that was open
		_, err := b.Acquire(t.Context(), lease("k", time.Second))
		if !errors.Is(first, backend.ErrUnavailable) || !errors.Is(err, backend.ErrUnavailable) || !backend.Unsent(err) {
			t.Errorf("acquire: got %v, then %v, unsent %v", first, err, backend.Unsent(err))
		}
		if err := b.Renew(t.Context(), held); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("renew: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Microsecond)
		defer cancel()
		if _, err := b.Acquire(ctx, lease("k", time.Second)); errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("the caller's own deadline is taken for an outage: %v", err)
		}
	})
}

// One server of a cluster takes the locks of its slots, and names the URL for all others.
func TestURLOfOneServerLeadsToACluster(t *testing.T) {
	clusters(t, 3, 0, func(t *testing.T, c *redistest.Cluster) {
		var log logs
		b, err := open(t, &redis.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, "redis://"+c.Owner("a").Addr)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(log.String(), "redis+cluster://") {
			t.Errorf("the log does not name the right URL: %s", log.String())
		}
		mustRelease(t, b, mustAcquire(t, b, lease("a", 20*time.Second)))
		elsewhere := "b"
		for c.Owner(elsewhere) == c.Owner("a") {
			elsewhere += "b"
		}
		if _, err := b.Acquire(t.Context(), lease(elsewhere, time.Second)); err == nil || !strings.Contains(err.Error(), "redis+cluster://") || errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("a key of another server: got %v", err)
		}
	})
}

// A key without an expiry is no lock, and waiting for it ends never. That is said in the error
// and once in the log.
func TestKeyThatIsNoLock(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		s.Client().Set(t.Context(), "k", "data", 0)
		for name, o := range map[string]redis.Options{"handoff": {}, "unordered": {Unordered: true}, "plain": {Plain: true}} {
			var log logs
			o.Logger = slog.New(slog.NewTextHandler(&log, nil))
			b := overWith(t, s.Client(), &o)
			for range 3 {
				if _, err := b.Acquire(t.Context(), lease("k", time.Second)); !errors.Is(err, backend.ErrHeld) || !strings.Contains(err.Error(), "no expiry") {
					t.Errorf("%s: got %v, want ErrHeld that says why", name, err)
				}
			}
			eventually(t, "a wait that ends says why it was in vain", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				_, err := b.Wait(ctx, lease("k", time.Second)) // which may not reach the server in time
				return errors.Is(err, context.DeadlineExceeded) && strings.Count(err.Error(), "no expiry") == 1
			})
			if strings.Count(log.String(), "no expiry") != 1 {
				t.Errorf("%s: the log has: %s", name, log.String())
			}
		}
	})
}

// A node of a quorum that can't be reached is unavailable when it is asked who it is, too.
func TestIdentityOfAServerThatIsAwayIsUnavailable(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) { o.MaxRetries = -1 }))
		s.Kill()
		if _, err := b.Identity(t.Context()); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v", err)
		}
	})
}
