package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestCloseEndsWaits(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		b := newUnorderedBackend(t, c)
		c.Set(t.Context(), "k", "another", 0)
		done := make(chan error, 1)
		go func() {
			var err error
			for err == nil { // each poll ends a Wait with a hint
				_, err = b.Wait(t.Context(), newLease("k", 10*time.Second))
			}
			done <- err
		}()
		eventually(t, "the subscription is confirmed", func() bool { return b.Listening("k") })
		if err := b.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if err := <-done; !errors.Is(err, goredis.ErrClosed) {
			t.Errorf("got %v, want goredis.ErrClosed", err)
		}
		eventually(t, "the subscription ends", func() bool { return subscriberCount(t, c) == 0 })
	})
}

// No fault is logged if a program closes its client after its last call.
func TestClosingAnIdleClientLogsNothing(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		var log logBuffer
		c, holder := goredis.NewClient(longTimeoutOptions(s.Addr)), newUnorderedBackend(t, s.Client())
		b, err := redis.New(c, &redis.Options{Unordered: true, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		held := mustAcquire(t, holder, newLease("k", 20*time.Second))
		done := startWait(t, b, t.Context(), "k")
		eventually(t, "the subscription is confirmed", func() bool { return b.Listening("k") })
		mustRelease(t, holder, held)
		if err := <-done; err != nil {
			t.Error(err)
		}
		c.Close()
		eventually(t, "the subscription has ended", func() bool { return !b.Listening("k") })
		mustClose(t, b)
		if log.String() != "" {
			t.Errorf("nobody waits, and the log has: %s", log.String())
		}
	})
}

func TestCloseStopsWaitingForAReleaseWhenItsContextEnds(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		s.Freeze()
		defer s.Thaw()
		b := newBackend(t, defaultClient(t, s.Addr))
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_ = b.Release(ctx, newLease("k", time.Second)) // it goes on in the background
		if err := mustReturnWithin(t, "Close", cancelLimit, func() error { return b.Close(ctx) }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want context.DeadlineExceeded", err)
		}
	})
}

func TestCloseDoesNotWaitForRequestsThatNobodyNeeds(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		s.Freeze()
		defer s.Thaw()
		for _, verb := range []string{"acquire", "renew", "wait"} {
			b := newBackend(t, defaultClient(t, s.Addr))
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			_ = callsByVerb(b, newLease("k", time.Second))[verb](ctx)
			if err := mustReturnWithin(t, "Close", cancelLimit, func() error { return b.Close(t.Context()) }); err != nil {
				t.Errorf("%s: got %v, want nil", verb, err)
			}
		}
	})
}

// One connection serves all keys and all waiters, and no waiter needs an extra goroutine.
func TestThousandWaitersShareOneConnection(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		goroutines := countGoroutines(t)
		c := s.Client()
		b := newUnorderedBackend(t, c)
		const keys, each = 100, 10
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for i := range keys * each {
			key := fmt.Sprint("k", i%keys)
			if i < keys {
				c.Set(ctx, key, "another", 0)
			}
			wg.Go(func() {
				for ctx.Err() == nil {
					if _, err := b.Wait(ctx, newLease(key, time.Second)); err != nil && ctx.Err() == nil {
						t.Error(err)
						return
					}
				}
			})
		}
		eventually(t, "all keys are subscribed to", func() bool {
			for i := range keys {
				if !b.Listening(fmt.Sprint("k", i)) {
					return false
				}
			}
			return true
		})
		if n := subscriberCount(t, c); n != 1 {
			t.Errorf("%d connections listen, want 1", n)
		}
		// Poll, since the goroutines of go-redis's connections and of calls in progress come and
		// go.
		eventually(t, "there are few goroutines beside the waiters", func() bool {
			n := goroutines()
			return keys*each <= n && n < keys*each+400
		})
		cancel()
		wg.Wait()
	})
}

// countGoroutines returns a function that counts the calling goroutine and its future descendants.
// The count excludes the goroutines of other tests, which exist even while those tests wait to
// start.
func countGoroutines(t *testing.T) func() int {
	pprof.SetGoroutineLabels(pprof.WithLabels(t.Context(), pprof.Labels("test", t.Name())))
	return func() (n int) {
		var profile strings.Builder
		if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
			t.Fatal(err)
		}
		own := regexp.MustCompile(`(?m)^(\d+) @.*\n# labels: .*"` + regexp.QuoteMeta(t.Name()) + `"`)
		for _, m := range own.FindAllStringSubmatch(profile.String(), -1) {
			same, _ := strconv.Atoi(m[1])
			n += same
		}
		return n
	}
}

// subscriberCount counts the connections that listen to anything.
func subscriberCount(t *testing.T, c *goredis.Client) (n int) {
	t.Helper()
	list, err := c.ClientList(context.Background()).Result()
	if err != nil {
		return 0 // miniredis does not support CLIENT LIST
	}
	for line := range strings.Lines(list) {
		if strings.Contains(line, " sub=") && !strings.Contains(line, " sub=0 ") {
			n++
		}
	}
	return n
}

// After the subscription's connection is killed or the server restarts, the backend must
// resubscribe. Meanwhile waiters poll at a shorter interval.
func TestBrokenSubscriptionIsMadeAgain(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		o := redis.Options{Unordered: true, Unguarded: true}
		holder, c := newQuietBackend(t, s.Client(), o), s.Client()
		client, sent := defaultClient(t, s.Addr), new(anyScriptHook)
		client.AddHook(sent)
		b := newUnorderedBackend(t, client)
		for round := range 3 {
			held := mustAcquire(t, holder, newLease("k", 20*time.Second))
			sent.seen.Store(false)
			done := startWait(t, b, t.Context(), "k")
			// Wait for the waiter's script, since the subscription may be left from the last round.
			eventually(t, "it waits", sent.seen.Load)
			eventually(t, "the subscription is confirmed", func() bool { return b.Listening("k") })
			c.ClientKillByFilter(t.Context(), "type", "pubsub")
			// Once the new subscription is confirmed, the waiters are woken, since they may have
			// missed a release while disconnected.
			wantWoken(t, s, fmt.Sprint("reconnect ", round), done)
			done = startWait(t, b, t.Context(), "k")
			eventually(t, "the subscription is confirmed again", func() bool { return b.Listening("k") })
			time.Sleep(20 * time.Millisecond)
			mustRelease(t, holder, held)
			wantWoken(t, s, "release", done)
		}
		s.Restart()
		held := mustAcquire(t, holder, newLease("k", 20*time.Second))
		eventually(t, "it is woken after a restart", func() bool {
			done := startWait(t, b, t.Context(), "k")
			return <-done == nil && b.Listening("k")
		})
		mustRelease(t, holder, held)
	})
}

// A connection that goes silent without being closed is replaced.
func TestSilentSubscriptionIsReplaced(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		c := s.Client()
		b := newUnorderedBackend(t, defaultClient(t, p.Addr, func(o *goredis.Options) { o.MaxRetries = -1 }))
		b.SetHeartbeat(100 * time.Millisecond)
		c.Set(t.Context(), "k", "another", 0)
		wait := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			_, _ = b.Wait(ctx, newLease("k", time.Second))
		}
		eventually(t, "the subscription is confirmed", func() bool { wait(); return b.Listening("k") })
		before := subscriberID(t, c)
		p.BlackHole(true)
		eventually(t, "the silence is noticed", func() bool { wait(); return !b.Listening("k") })
		p.BlackHole(false)
		eventually(t, "another connection listens", func() bool {
			wait()
			return b.Listening("k") && subscriberID(t, c) != before
		})
	})
}

// subscriberID returns the ID of a subscribed connection, or "" if there is none.
func subscriberID(t *testing.T, c *goredis.Client) string {
	t.Helper()
	list, err := c.ClientList(context.Background()).Result()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(list) {
		if strings.Contains(line, " sub=") && !strings.Contains(line, " sub=0 ") {
			return strings.Fields(line)[0]
		}
	}
	return ""
}

// When nobody waits, the subscriber keeps neither a connection nor a goroutine.
func TestSubscriptionEndsWhenNobodyWaits(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		wait := func(b *redis.Backend) {
			c.Set(t.Context(), "k", "another", 200*time.Millisecond)
			if err := <-startWait(t, b, t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
		}
		b := newUnorderedBackend(t, c)
		b.SetHeartbeat(time.Hour)
		wait(b)
		eventually(t, "it listens until a heartbeat, so the next Wait need not subscribe", func() bool { return b.Listening("k") })
		if n := subscriberCount(t, c); n != 1 {
			t.Errorf("%d connections listen after a Wait, want 1", n)
		}
		mustClose(t, b)

		b = newUnorderedBackend(t, c)
		b.SetHeartbeat(300 * time.Millisecond)
		// Call listens repeatedly below, since on a slow machine the subscription may end before
		// Listening is called.
		listens := func() bool { wait(b); return b.Listening("k") }
		eventually(t, "the subscription is made", listens)
		eventually(t, "the subscription ends", func() bool { return !b.Listening("k") && subscriberCount(t, c) == 0 })
		eventually(t, "it is made again", listens)
	})
}

// After the client has discarded a connection, the backend subscribes again. The old subscription
// must stay open until the new connection is established. Otherwise a waiter would get no messages
// meanwhile, and a release would skip it.
func TestOldSubscriptionStaysOpenDuringReconnect(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		var dials, deaf atomic.Int64
		b := newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) {
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				dials.Add(1)
				if subscriberCount(t, s.Client()) == 0 {
					deaf.Add(1)
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
		}))
		// Don't use a shorter heartbeat: even a healthy connection may take this long to answer.
		b.SetHeartbeat(500 * time.Millisecond)
		held := mustAcquire(t, b, newLease("k", 30*time.Second))
		want := newLease("k", 20*time.Second)
		got := queueWaiter(t, b, s.Client(), want)
		eventually(t, "it listens", func() bool { return b.Listening("k") })
		// Let all requests finish first. A connection that is still being dialed would survive
		// CLIENT KILL, and the client would use it without noticing the kill.
		eventually(t, "no request is in flight", func() bool { return b.Requests() == 0 })
		dials.Store(0)
		deaf.Store(0)
		before := subscriberID(t, s.Client())
		s.Client().ClientKillByFilter(t.Context(), "TYPE", "normal", "SKIPME", "yes")
		if err := b.Renew(t.Context(), held); err != nil { // make the client notice the kill
			t.Fatal(err)
		}
		eventually(t, "another connection listens", func() bool {
			now := subscriberID(t, s.Look())
			return now != "" && now != before && b.Listening("k")
		})
		if dials.Load() < 2 || deaf.Load() > 0 { // one dial to renew, and one to subscribe
			t.Errorf("nobody listened at %d of %d dials", deaf.Load(), dials.Load())
		}
		mustRelease(t, b, held)
		releaseShortLease(t, b, (<-got).mustGrant(t, want))
	})
}
