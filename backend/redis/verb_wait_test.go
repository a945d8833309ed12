package redis_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// waiting runs Wait beside the test and says when it returned.
func waiting(t *testing.T, b *redis.Backend, ctx context.Context, key string) <-chan error {
	t.Helper()
	done := make(chan error, 1)
	go func() {
		got, err := b.Wait(ctx, lease(key, 10*time.Second))
		if got.TTL != 0 || got.Owner != "" {
			err = errors.Join(err, errors.New("a hint that looks like a grant"))
		}
		done <- err
	}()
	return done
}

// untilAwaited waits until a waiter has removed the mark from a held lock. A waiter subscribes before
// that, and a release in between publishes nothing: the waiter finds the key free by itself.
func untilAwaited(t *testing.T, c *goredis.Client, key string) {
	t.Helper()
	eventually(t, "the server knows of a waiter", func() bool {
		value, err := c.Get(t.Context(), key).Result()
		return err == nil && !strings.HasPrefix(value, redis.Unawaited)
	})
}

// hint waits for the end of a Wait, for less than its polls would take.
func hint(t *testing.T, s *redistest.Server, why string, done <-chan error) {
	t.Helper()
	if !arrives(unpolled, done, s.Look()) {
		t.Errorf("%s: not woken", why)
	}
	if err := <-done; err != nil {
		t.Errorf("%s: %v", why, err)
	}
}

func TestWaitForAFreeKeyReturnsAtOnce(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		b := unordered(t, s.Client())
		hint(t, s, "free", waiting(t, b, t.Context(), "k"))
	})
}

// The key never expires and its waiters do not poll so early: what wakes them
// is the release alone.
func TestReleaseWakesWaitersOfOtherClients(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		holder, b := unordered(t, s.Client()), unordered(t, defaultClient(t, s.Addr))
		for _, key := range []string{"k", "{k}", "k{x}"} {
			held := mustAcquire(t, holder, lease(key, 20*time.Second))
			var all []<-chan error
			for range 5 {
				all = append(all, waiting(t, b, t.Context(), key))
			}
			eventually(t, "the subscription is confirmed", func() bool { return b.Listening(key) })
			untilAwaited(t, s.Look(), key)
			mustRelease(t, holder, held)
			for _, done := range all {
				hint(t, s, key, done)
			}
		}
	})
}

// The first waiter's subscription races with the release: none may be missed.
func TestReleaseBesideTheSubscriptionIsNotMissed(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		holder, b := unordered(t, s.Client()), unordered(t, s.Client())
		for i := range 50 {
			key := fmt.Sprint("k", i)
			held := mustAcquire(t, holder, lease(key, 20*time.Second))
			done := waiting(t, b, t.Context(), key)
			time.Sleep(time.Duration(i) * 50 * time.Microsecond)
			mustRelease(t, holder, held)
			hint(t, s, key, done)
		}
	})
}

// Nobody is told of an expiry, nor of a plain client's DEL.
func TestWaitEndsWithTheHoldersTerm(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		b := unordered(t, c)
		c.SetNX(t.Context(), "k", "plain", 300*time.Millisecond)
		hint(t, s, "expiry", waiting(t, b, t.Context(), "k"))
		eventually(t, "the key has gone", func() bool { return c.Exists(t.Context(), "k").Val() == 0 })
	})
}

func TestWaitPollsWhereNobodyWakesIt(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		b := unordered(t, c)
		c.Set(t.Context(), "k", "no expiry", 0)
		done := waiting(t, b, t.Context(), "k")
		eventually(t, "the subscription is confirmed", func() bool { return b.Listening("k") })
		c.Del(t.Context(), "k") // wakes nobody
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(30 * time.Second):
			t.Error("Wait has no bound")
		}
	})
}

// A waiter that gives up owes a release, which undoes nothing and is nil.
func TestReleaseAfterWaitIsNil(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		held := mustAcquire(t, b, lease("k", 10*time.Second))
		want := lease("k", 10*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		if _, err := b.Wait(ctx, want); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("wait: %v", err)
		}
		mustRelease(t, b, want)
		if err := b.Renew(t.Context(), held); err != nil {
			t.Errorf("the holder lost its lease: %v", err)
		}
		if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("a released owner acquires: %v", err)
		}
	})
}
