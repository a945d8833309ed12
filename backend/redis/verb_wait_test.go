package redis_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// startWait runs Wait in the background, and sends its error when it returns. It expects a hint,
// not a grant.
func startWait(t *testing.T, b *redis.Backend, ctx context.Context, key string) <-chan error {
	t.Helper()
	done := make(chan error, 1)
	go func() {
		got, err := b.Wait(ctx, newLease(key, 10*time.Second))
		if got.TTL != 0 || got.Owner != "" {
			err = errors.Join(err, errors.New("a hint that looks like a grant"))
		}
		done <- err
	}()
	return done
}

// awaitWaiterRegistered waits until a waiter has removed the "no waiters" prefix from a held lock's
// value. Until then a release publishes nothing, even if the waiter has subscribed; the waiter
// finds the key free by itself.
func awaitWaiterRegistered(t *testing.T, c *goredis.Client, key string) {
	t.Helper()
	eventually(t, "the server knows of a waiter", func() bool {
		value, err := c.Get(t.Context(), key).Result()
		return err == nil && !strings.HasPrefix(value, redis.Unawaited)
	})
}

// wantWoken checks that a Wait returns without an error, and sooner than its next poll.
func wantWoken(t *testing.T, s *redistest.Server, why string, done <-chan error) {
	t.Helper()
	if !arrivesWithin(wakeUpLimit, done, s.Look()) {
		t.Errorf("%s: not woken", why)
	}
	if err := <-done; err != nil {
		t.Errorf("%s: %v", why, err)
	}
}

func TestWaitForAFreeKeyReturnsAtOnce(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b := newUnorderedBackend(t, s.Client())
		wantWoken(t, s, "free", startWait(t, b, t.Context(), "k"))
	})
}

// Only the release can wake the waiters: the key does not expire during the test, and no poll is
// due so early.
func TestReleaseWakesWaitersOfOtherClients(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		holder, b := newUnorderedBackend(t, s.Client()), newUnorderedBackend(t, defaultClient(t, s.Addr))
		for _, key := range []string{"k", "{k}", "k{x}"} {
			held := mustAcquire(t, holder, newLease(key, 20*time.Second))
			var all []<-chan error
			for range 5 {
				all = append(all, startWait(t, b, t.Context(), key))
			}
			eventually(t, "the subscription is confirmed", func() bool { return b.Listening(key) })
			awaitWaiterRegistered(t, s.Look(), key)
			mustRelease(t, holder, held)
			for _, done := range all {
				wantWoken(t, s, key, done)
			}
		}
	})
}

// The first waiter's subscription races with the release. The waiter must never miss the release.
func TestReleaseRacingWithSubscribeIsNotMissed(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		holder, b := newUnorderedBackend(t, s.Client()), newUnorderedBackend(t, s.Client())
		for i := range 50 {
			key := fmt.Sprint("k", i)
			held := mustAcquire(t, holder, newLease(key, 20*time.Second))
			done := startWait(t, b, t.Context(), key)
			time.Sleep(time.Duration(i) * 50 * time.Microsecond)
			mustRelease(t, holder, held)
			wantWoken(t, s, key, done)
		}
	})
}

// No notification is sent when a lock expires, so Wait must return by itself when the holder's TTL
// runs out.
func TestWaitEndsWithTheHoldersTerm(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		b := newUnorderedBackend(t, c)
		c.SetNX(t.Context(), "k", "plain", 300*time.Millisecond)
		wantWoken(t, s, "expiry", startWait(t, b, t.Context(), "k"))
		eventually(t, "the key has gone", func() bool { return c.Exists(t.Context(), "k").Val() == 0 })
	})
}

func TestWaitPollsWhereNobodyWakesIt(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		b := newUnorderedBackend(t, c)
		c.Set(t.Context(), "k", "no expiry", 0)
		done := startWait(t, b, t.Context(), "k")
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

// A waiter that gives up has to call Release, which returns nil and leaves the holder alone.
func TestReleaseAfterWaitIsNil(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		held := mustAcquire(t, b, newLease("k", 10*time.Second))
		want := newLease("k", 10*time.Second)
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

// forEachWaitProtocol runs test in a bubble for each protocol that has scripts.
func forEachWaitProtocol(t *testing.T, test func(t *testing.T, b *redis.Backend, other *goredis.Client)) {
	for _, way := range []string{"handoff", "tickets", "unordered"} {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &simNetwork{simServer: newSimServer(t, 1), random: rand.New(rand.NewPCG(1, 2))}
				b := newQuietBackend(t, n.client(t), redis.Options{Unordered: way == "unordered"})
				if way == "tickets" {
					b.UseTicketQueue()
				}
				test(t, b, n.client(t))
			})
		})
	}
}

// awaitLock waits for the lock "k" until it has it.
func awaitLock(ctx context.Context, b *redis.Backend) (backend.Lease, error) {
	for {
		want := newLease("k", 10*time.Second)
		want.Ticket = "1000-waiter"
		got, err := b.Wait(ctx, want)
		if err != nil || got.TTL > 0 {
			return got, err
		}
		if got, err = b.Acquire(ctx, want); !backend.IsDefinite(err) {
			return got, err
		}
	}
}

// delayAfterDelete deletes the lock "k" while a caller waits for it, and returns how much later the
// waiter gets it.
func delayAfterDelete(t *testing.T, b *redis.Backend, other *goredis.Client) time.Duration {
	t.Helper()
	const held = 300 * time.Millisecond
	began := time.Now()
	time.AfterFunc(held, func() { other.Del(t.Context(), "k") })
	got, err := awaitLock(t.Context(), b)
	if err != nil {
		t.Fatal(err)
	}
	defer mustRelease(t, b, got)
	return time.Since(began) - held
}

func TestWaiterSoonNoticesTheReleaseOfAnotherLibrary(t *testing.T) {
	forEachWaitProtocol(t, func(t *testing.T, b *redis.Backend, other *goredis.Client) {
		// The first round finds no counter. Each later round finds the counter of the round before.
		for _, expiry := range []time.Duration{8 * time.Second, 8 * time.Second, time.Hour, 0} {
			other.Set(t.Context(), "k", "foreign", expiry)
			if got := delayAfterDelete(t, b, other); got > 250*time.Millisecond {
				t.Errorf("expiry %v: got the lock after %v, want 250ms at most", expiry, got)
			}
		}
	})
}

func TestWaiterSeldomPollsBehindOurOwnHolder(t *testing.T) {
	forEachWaitProtocol(t, func(t *testing.T, b *redis.Backend, other *goredis.Client) {
		first := mustAcquire(t, b, newLease("k", 10*time.Second))
		time.AfterFunc(100*time.Millisecond, func() { _ = b.Release(t.Context(), first) })
		second, err := awaitLock(t.Context(), b)
		if err != nil {
			t.Fatal(err)
		}
		// Remove the "no waiters" prefix from the lock's value, as an earlier waiter would have.
		other.Set(t.Context(), "k", second.Owner, goredis.KeepTTL)
		if got := delayAfterDelete(t, b, other); got < 600*time.Millisecond {
			t.Errorf("the waiter polled %v after the deletion, want 600ms at least", got)
		}
	})
}

// A Wait whose context ends reports that another owner was seen holding the key, with each
// protocol.
func TestWaitThatEndsSaysWhetherTheKeyWasHeld(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		of := func(o redis.Options) *redis.Backend { return newQuietBackend(t, s.Client(), o) }
		queues := of(redis.Options{})
		queues.UseTicketQueue()
		mustAcquire(t, of(redis.Options{}), newLease("k", 20*time.Second))
		for name, b := range map[string]*redis.Backend{
			"handoff": of(redis.Options{}), "hint": of(redis.Options{Unordered: true}), "plain": of(redis.Options{Plain: true}), "tickets": queues,
		} {
			want := newLease("k", 20*time.Second)
			if name == "tickets" {
				want.Ticket = "0000000000000001"
			}
			wantWaitReportsHeld(t, name, b, want)
		}
	})
}

// On a quorum too, a Wait whose context ends reports that another owner was seen holding the key.
func TestWaitOnAQuorumSaysWhetherTheKeyWasHeld(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		mustAcquire(c.t, c.clients[0], newLease("k", queueTestTTL))
		wantWaitReportsHeld(c.t, "quorum", c.clients[1], newLease("k", queueTestTTL))
	})
}

func wantWaitReportsHeld(t *testing.T, name string, b interface {
	backend.Backend
	backend.Waiter
}, want backend.Lease) {
	t.Helper()
	last := 300 * time.Millisecond
	for range 100 { // a hint may come for no reason
		ctx, cancel := context.WithTimeout(t.Context(), last)
		got, err := b.Wait(ctx, want)
		cancel()
		switch {
		case err == nil:
			continue
		case got.Key == "" && last < 10*time.Second:
			// The Wait timed out before it had read the key, so double the time-out.
			last *= 2
			continue
		}
		if !errors.Is(err, context.DeadlineExceeded) || got.Key != want.Key {
			t.Errorf("%s: %q, %v; want the key and the end of the context", name, got.Key, err)
		}
		if err := b.Release(t.Context(), want); err != nil {
			t.Errorf("%s: release: %v", name, err)
		}
		return
	}
	t.Errorf("%s: no Wait lasted", name)
}
