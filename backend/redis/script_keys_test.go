package redis_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestEverySideKeyExpires(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		b := newBackend(t, c)
		for _, key := range []string{"a", "b{t}c", "{", "}{", "{}", "distmutex:1:token"} {
			held := mustAcquire(t, b, newLease(key, 10*time.Second))
			if err := b.Renew(ctx, held); err != nil {
				t.Fatal(err)
			}
			mustRelease(t, b, held)
			held.Token = 0
			_ = b.Release(ctx, held) // leaves a tombstone
		}
		keys := storedKeys(t, c)
		if len(keys) != 12 {
			t.Errorf("got %d keys, want a counter and tombstones for each of 6 locks", len(keys))
		}
		for _, key := range keys {
			if c.PTTL(ctx, key).Val() <= 0 {
				t.Errorf("%q has no expiry", key)
			}
		}
	})
}

// All tombstones of a lock are stored in one key, which must not expire before any of them does.
func TestShortTombstoneDoesNotShortenALongerOne(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		const maxTTL = 30 * time.Second
		for _, ttl := range []time.Duration{time.Second, 20 * time.Second, time.Second} {
			mustRelease(t, b, newLease("k", ttl)) // a release without a token leaves a tombstone
		}
		if left := s.Client().PTTL(t.Context(), redis.TombsKey("k")).Val(); left <= maxTTL+time.Second {
			t.Errorf("all end in %v, the longest was for %v", left, maxTTL+20*time.Second)
		}
	})
}

// Nobody cleans up a queue whose waiters have all died, so it expires by itself.
func TestQueuesExpire(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		handoff, tickets := newBackend(t, s.Client()), newBackend(t, s.Client())
		tickets.UseTicketQueue()
		for side, b := range map[string]*redis.Backend{redis.HandoffKey("k"): handoff, redis.TicketQueueKey("k"): tickets} {
			held, want := mustAcquire(t, b, newLease("k", 20*time.Second)), newLease("k", 20*time.Second)
			want.Ticket = "1000-me"
			ctx, cancel := context.WithCancel(t.Context())
			waited := make(chan error, 1)
			go func() { _, err := b.Wait(ctx, want); waited <- err }()
			eventually(t, "one waits", func() bool { return s.Look().ZCard(t.Context(), side).Val() == 1 })
			if left := s.Client().PTTL(t.Context(), side).Val(); left <= 0 || left > time.Minute {
				t.Errorf("%q ends after %v, want a minute at most", side, left)
			}
			cancel()
			<-waited
			mustRelease(t, b, want)
			mustRelease(t, b, held)
		}
	})
}

// Locks must stay independent even if their names resemble each other's auxiliary keys.
func TestKeysDoNotCollide(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		odd := []string{
			"a", "{a}", "{a", "a}", "{a}b", "{a}{b}", "b{a}", "a{}b", "{}", "{}a", "}{", "{{a}}", " ", "é\xff", "A",
			"distmutex:1:token", "distmutex:1:token:{a}", "a:token", strings.Repeat("x", backend.MaxKey),
		}
		tokens := map[string]backend.Token{}
		for _, key := range odd {
			tokens[key] = mustAcquire(t, b, newLease(key, 20*time.Second)).Token
		}
		for _, key := range odd {
			seen, err := b.Acquire(t.Context(), newLease(key, time.Second))
			if !errors.Is(err, backend.ErrHeld) || seen.Token != tokens[key] {
				t.Errorf("key %q: got %v with token %d, want ErrHeld with %d", key, err, seen.Token, tokens[key])
			}
		}
	})
}

func TestSideKeysShareASlotAndAreDifferent(t *testing.T) {
	seen := map[string]string{}
	for _, key := range []string{"a", "{a}", "{a}b", "b{a}", "{a", "{a}\x01", "c{a}d}"} {
		for _, side := range []string{redis.CounterKey(key), redis.TombsKey(key), redis.WakeChannel(key)} {
			if other, ok := seen[side]; ok {
				t.Errorf("%q and %q have the same side key %q", key, other, side)
			}
			seen[side] = key
			if backend.ValidateKey(side) == nil {
				t.Errorf("the side key %q might be a lock", side)
			}
			if got, want := hashedPart(side), hashedPart(key); got != want {
				t.Errorf("a cluster hashes %q of %q by %q, want %q", side, key, got, want)
			}
		}
	}
}

// hashedPart is the part of a key that Redis Cluster hashes, as its specification
// words it.
func hashedPart(key string) string {
	if _, after, ok := strings.Cut(key, "{"); ok {
		if tag, _, ok := strings.Cut(after, "}"); ok && tag != "" {
			return tag
		}
	}
	return key
}
