package redis_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// cancelLimit is how long a call may go on after its context ended. It is generous,
// since the machine may be busy; a client's own time-out is far longer.
const cancelLimit = 2 * time.Second

func callsByVerb(b *redis.Backend, l backend.Lease) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"acquire": func(ctx context.Context) error { _, err := b.Acquire(ctx, l); return err },
		"renew":   func(ctx context.Context) error { return b.Renew(ctx, l) },
		"release": func(ctx context.Context) error { return b.Release(ctx, l) },
		"wait":    func(ctx context.Context) error { _, err := b.Wait(ctx, l); return err },
	}
}

// openWithLongTimeout returns a backend from Open whose read time-out is longer than any test.
func openWithLongTimeout(t *testing.T, addr string) *redis.Backend {
	t.Helper()
	b, err := openForSlowMachine(t, nil, "redis://"+addr+"?read_timeout=5m")
	if err != nil {
		t.Fatal(err)
	}
	return b.(*redis.Backend)
}

// withNewAndOpen runs a test twice: with New and a client that has go-redis's defaults, and with
// Open. Neither client times out a read while the test runs.
func withNewAndOpen(t *testing.T, test func(t *testing.T, s *redistest.Server, b *redis.Backend)) {
	t.Parallel()
	t.Run("New", func(t *testing.T) {
		onRealServer(t, func(t *testing.T, s *redistest.Server) {
			test(t, s, newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) { o.ReadTimeout = 5 * time.Minute })))
		})
	})
	t.Run("Open", func(t *testing.T) {
		onRealServer(t, func(t *testing.T, s *redistest.Server) { test(t, s, openWithLongTimeout(t, s.Addr)) })
	})
}

// go-redis does not interrupt a read when its context is cancelled. The backend's calls must return
// promptly anyway.
func TestCallToFrozenServerReturnsWhenContextEnds(t *testing.T) {
	test := func(t *testing.T, s *redistest.Server, b *redis.Backend) {
		warmUp(t, b)
		s.Freeze()
		defer s.Thaw()
		for _, kind := range []string{"cancel", "deadline"} {
			for op, call := range callsByVerb(b, newLease("k", 30*time.Second)) {
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				want := context.DeadlineExceeded
				if kind == "cancel" {
					ctx, cancel = context.WithCancel(t.Context())
					want = context.Canceled
					time.AfterFunc(100*time.Millisecond, cancel)
				}
				answer := make(chan error, 1)
				go func() { answer <- call(ctx) }()
				<-ctx.Done()
				cancel()
				if !arrivesWithin(cancelLimit, answer) {
					t.Fatalf("%s went on for %v after the end of its context", op, cancelLimit)
				}
				err := <-answer
				var e *backend.Error
				if !errors.As(err, &e) || e.Op != op || e.Key != "k" || e.Node != s.Addr || !errors.Is(err, want) {
					t.Errorf("%s: got %v, want one that wraps %v", op, err, want)
				}
			}
		}
	}
	withNewAndOpen(t, test)
	t.Run("shared scripts", func(t *testing.T) {
		onRealServer(t, func(t *testing.T, s *redistest.Server) {
			b := openWithLongTimeout(t, s.Addr)
			b.AlwaysShare()
			test(t, s, b)
		})
	})
}

func TestCancelledContextSendsOnlyReleases(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		b := newBackend(t, c)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		l := newLease("k", 10*time.Second)
		for op, call := range callsByVerb(b, l) {
			if err := call(ended); !errors.Is(err, context.Canceled) {
				t.Errorf("%s: got %v, want context.Canceled", op, err)
			}
		}
		if got := lockKeys(t, c); len(got) != 0 {
			t.Errorf("there are %q", got)
		}
		held := mustAcquire(t, b, newLease("k", 20*time.Second))
		_ = b.Release(ended, held)
		eventually(t, "the key is released", func() bool { return len(lockKeys(t, c)) == 0 })
		time.Sleep(20 * time.Millisecond)
		if n := subscriberCount(t, c); n != 0 {
			t.Error("a Wait that had ended subscribed")
		}
	})
}

// Once the server answers again, the lock of a cancelled acquire is removed long before its term
// ends.
func TestCancelledAcquireLeavesNothing(t *testing.T) {
	withNewAndOpen(t, func(t *testing.T, s *redistest.Server, b *redis.Backend) {
		c := s.Client()
		warmUp(t, b)
		s.Freeze()
		l := newLease("k", 30*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := b.Acquire(ctx, l); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("acquire: got %v", err)
		}
		if err := b.Release(ctx, l); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("release: got %v", err)
		}
		s.Thaw()
		eventually(t, "nothing is left on its way", func() bool { return b.OwnerStates() == 0 })
		if got := lockKeys(t, c); len(got) != 0 {
			t.Errorf("there are %q", got)
		}
	})
}

// A frozen server gets an acquire on one connection and its release on another, and runs them in
// any order when it thaws. The key must end up free either way.
func TestReleaseIsNotOvertakenByItsAcquire(t *testing.T) {
	t.Parallel()
	clients := map[string]func(*goredis.Options){
		"patient": func(*goredis.Options) {},
		// This client abandons a connection after a time-out, so its requests may arrive out of
		// order.
		"impatient": func(o *goredis.Options) { o.ReadTimeout, o.MaxRetries = 5*time.Millisecond, 2 },
	}
	for name, edit := range clients {
		t.Run(name, func(t *testing.T) {
			onRealServer(t, func(t *testing.T, s *redistest.Server) {
				c := s.Client()
				timeouts := new(timeoutSwitch)
				b := newBackend(t, defaultClient(t, s.Addr, edit, timeouts.install))
				for range 30 {
					abandonAcquireAndRelease(t, s, b, timeouts)
				}
				// Keep checking for a while, since the server may still carry out the request that
				// it read last.
				for range 20 {
					if got := lockKeys(t, c); len(got) != 0 {
						t.Fatalf("a released owner acquired %q", got)
					}
					time.Sleep(5 * time.Millisecond)
				}
			})
		})
	}
}

func abandonAcquireAndRelease(t *testing.T, s *redistest.Server, b *redis.Backend, timeouts *timeoutSwitch) {
	t.Helper()
	warmUp(t, b)
	s.Freeze()
	timeouts.on.Store(true)
	l := newLease("k", 30*time.Second)
	for _, verb := range []string{"acquire", "release"} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		_ = callsByVerb(b, l)[verb](ctx) // the frozen server does not answer
		cancel()
	}
	timeouts.on.Store(false)
	s.Thaw()
	eventually(t, "nothing is left on its way", func() bool { return b.OwnerStates() == 0 || b.Release(t.Context(), l) == nil })
}

// The network delays an acquire, and its release uses another connection. The key must end up free.
func TestDelayedAcquireIsUndoneByItsRelease(t *testing.T) {
	t.Parallel()
	clients := map[string]func(*goredis.Options){
		// With this client, the release waits for the answer to the acquire.
		"patient": func(o *goredis.Options) { o.MaxRetries = -1 },
		// With this client, the release overtakes the acquire and leaves a tombstone.
		"impatient": func(o *goredis.Options) { o.MaxRetries, o.ReadTimeout = -1, 30*time.Millisecond },
	}
	for name, edit := range clients {
		t.Run(name, func(t *testing.T) {
			behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
				timeouts := new(timeoutSwitch)
				b := newBackend(t, defaultClient(t, p.Addr, edit, timeouts.install))
				warmUp(t, b)
				p.Delay(500*time.Millisecond, 0)
				timeouts.on.Store(true)
				l := newLease("k", 30*time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				defer cancel()
				if _, err := b.Acquire(ctx, l); err == nil {
					t.Fatal("the acquire was not delayed")
				}
				timeouts.on.Store(false)
				p.Delay(0, 0)
				eventually(t, "the release is carried out", func() bool { return b.Release(t.Context(), l) == nil })
				time.Sleep(600 * time.Millisecond) // let the delayed acquire arrive
				if got := lockKeys(t, direct); len(got) != 0 {
					t.Errorf("a released owner acquired %q", got)
				}
			})
		})
	}
}

func TestCloseWaitsForRequestsInFlight(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b, err := redis.New(defaultClient(t, s.Addr), nil)
		if err != nil {
			t.Fatal(err)
		}
		warmUp(t, b)
		s.Freeze()
		l := newLease("k", 30*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, _ = b.Acquire(ctx, l)
		_ = b.Release(ctx, l)
		thaw := time.AfterFunc(100*time.Millisecond, s.Thaw)
		defer thaw.Stop()
		if err := b.Close(t.Context()); err != nil {
			t.Errorf("close: %v", err)
		}
		if got := lockKeys(t, s.Client()); len(got) != 0 {
			t.Errorf("Close did not wait for the release: there are %q", got)
		}
		for op, call := range callsByVerb(b, l) {
			if err := call(t.Context()); !errors.Is(err, goredis.ErrClosed) {
				t.Errorf("%s after Close: got %v, want goredis.ErrClosed", op, err)
			}
		}
		if err := b.Close(t.Context()); err != nil {
			t.Errorf("second close: %v", err)
		}
	})
}

// A release that finishes during Close must still write its tombstone, which makes the server
// reject a late duplicate of the acquire.
func TestReleaseDuringCloseLeavesItsTombstone(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		b := newBackend(t, defaultClient(t, p.Addr))
		warmUp(t, b)
		twice := p.LoseReply(1, "eval")
		held := mustAcquire(t, b, newLease("k", 20*time.Second))
		<-twice
		_ = b.Renew(t.Context(), held) // opens a new connection
		p.Delay(300*time.Millisecond, 0)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_ = b.Renew(ctx, held) // this request is abandoned
		_ = b.Release(ctx, held)
		if err := b.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if n := direct.ZCard(t.Context(), redis.TombsKey("k")).Val(); n != 1 || len(lockKeys(t, direct)) != 0 {
			t.Errorf("%d tombstones and %q are there, want one and no lock", n, lockKeys(t, direct))
		}
	})
}

// A quorum's Wait returns while its poll of one node is still in flight, and the poll arrives only
// after the caller has acquired and released the lock. The poll must leave nothing on that node,
// and its connection must stay open.
func TestLatePollCostsNoConnectionAndLeavesNothing(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		p := redistest.NewProxy(t, s[0].Addr)
		b, err := openForSlowMachine(t, nil, "redis://"+p.Addr, "redis://"+s[1].Addr, "redis://"+s[2].Addr)
		if err != nil {
			t.Fatal(err)
		}
		q := b.(*redis.Quorum)
		mustDeclareNew(t, q)
		warmUp(t, q)
		late, direct := q.FirstNode(), s[0].Client()

		latePolls := 0
		eventually(t, "five polls were late", func() bool {
			// A node's first Wait sends an extra request to test its notification channel. Get that
			// done now, so that the request delayed below is the poll.
			if _, err := late.Wait(t.Context(), newLease("k", 20*time.Second)); err != nil {
				t.Fatal(err)
			}
			begun, closed := time.Now(), late.ClosedConns()
			p.Hold(true, false)
			want := newLease("k", 20*time.Second)
			hint, err := q.Wait(t.Context(), want)
			if err != nil {
				t.Fatal(err)
			}
			polled := late.OwnerStates() > 0 // false if the wait ended before its poll was sent
			want.Ticket = hint.Ticket
			mustRelease(t, q, mustAcquireRetrying(t, q, want))
			p.Hold(false, false)
			eventually(t, "nothing is left on its way", func() bool { return late.OwnerStates() == 0 })
			if !polled {
				return false
			}

			if n := direct.Exists(t.Context(), "k", redis.TicketQueueKey("k"), redis.TurnKey("k")).Val(); n != 0 {
				t.Fatalf("the late node has %d of the lock, the queue and the turn, want none", n)
			}
			// Skip a round in which the machine has stalled, since the client gives a late poll
			// only a limited time to finish.
			if time.Since(begun) < 400*time.Millisecond {
				latePolls++
				if got := late.ClosedConns() - closed; got != 0 {
					t.Fatalf("got %d closed connections, want none", got)
				}
			}
			return latePolls == 5
		})
	})
}

// timeoutSwitch enables a client's read time-out only while a test holds replies back. A short
// time-out that was always enabled would fail every call on a busy machine.
type timeoutSwitch struct{ on atomic.Bool }

// install puts a client's connections under the control of s. Pass it to defaultClient.
func (s *timeoutSwitch) install(o *goredis.Options) {
	o.WriteTimeout = redistest.Patience
	dial := goredis.NewDialer(o)
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return switchedConn{conn.(*net.TCPConn), s}, nil
	}
}

type switchedConn struct {
	*net.TCPConn // go-redis checks idle connections by its SyscallConn
	timeouts     *timeoutSwitch
}

func (c switchedConn) SetReadDeadline(deadline time.Time) error {
	if !deadline.IsZero() && !c.timeouts.on.Load() {
		deadline = deadline.Add(redistest.Patience)
	}
	return c.TCPConn.SetReadDeadline(deadline)
}

// One caller cancels its calls at varying moments. The other callers' calls must still succeed.
func TestCancellationDoesNotFailOtherCallers(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		b := openWithLongTimeout(t, p.Addr)
		warmUp(t, b)
		p.Delay(2*time.Millisecond, 0)
		var all sync.WaitGroup
		for i := range 3 {
			all.Go(func() {
				for n := range 200 {
					ctx, cancel := context.WithCancel(t.Context())
					if i == 0 {
						time.AfterFunc(time.Duration(n)*20*time.Microsecond, cancel)
					}
					want := newLease(string(rune('a'+i)), 20*time.Second)
					if _, err := b.Acquire(ctx, want); err != nil && (i > 0 || !errors.Is(err, context.Canceled)) {
						t.Errorf("caller %d: acquire: %v", i, err)
					}
					if err := b.Release(t.Context(), want); err != nil {
						t.Errorf("caller %d: release: %v", i, err)
					}
					cancel()
				}
			})
		}
		all.Wait()
	})
}

// Acquire must fail if its reply arrives after the cancellation. The caller may be gone by then,
// and nobody would release the lock.
func TestAcquireFailsIfReplyArrivesAfterCancellation(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		b := openWithLongTimeout(t, p.Addr)
		warmUp(t, b)
		p.BlackHole(true)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, func() {
			cancel()
			p.BlackHole(false)
		})
		if _, err := b.Acquire(ctx, newLease("k", 20*time.Second)); !errors.Is(err, context.Canceled) {
			t.Errorf("acquire: got %v, want context.Canceled", err)
		}
	})
}

func TestURLWithRetriesRepeatsAFailedDial(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		b, err := openForSlowMachine(t, nil, "redis://"+p.Addr+"?max_retries=3&min_retry_backoff=200ms&max_retry_backoff=200ms")
		if err != nil {
			t.Fatal(err)
		}
		warmUp(t, b)
		p.Refuse(true)
		p.Cut()
		time.AfterFunc(100*time.Millisecond, func() { p.Refuse(false) })
		mustRelease(t, b, mustAcquire(t, b, newLease("k", 20*time.Second)))
	})
}
