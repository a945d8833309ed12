package redis_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// behindProxy runs a test with a server, a client that is connected to it directly, and a proxy in
// front of it.
func behindProxy(t *testing.T, test func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy)) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		test(t, s, s.Client(), redistest.NewProxy(t, s.Addr))
	})
}

// warmUp loads the scripts, so that the next request of each verb runs at the first try. It retries
// failed calls, since go-redis does not repeat a handshake that has timed out. It accepts ErrLost,
// since the lease may expire if the machine stalls.
func warmUp(t *testing.T, b backend.Backend) {
	t.Helper()
	held := mustAcquireRetrying(t, b, newLease("warm", 20*time.Second))
	if one, ok := b.(*redis.Backend); ok {
		one.IdentifyServers(t.Context())
		held = mustAcquireRetrying(t, b, held) // a simulated server gets other scripts from now on
	}
	for _, call := range []func(context.Context, backend.Lease) error{b.Renew, b.Release} {
		if err := retryWhileUnknown(t, func() error { return call(t.Context(), held) }); err != nil && !errors.Is(err, backend.ErrLost) {
			t.Fatal(err)
		}
	}
}

// The connection breaks after the server has run a request, and go-redis retries it. The result
// must be the same as for a single request.
func TestClientRetryAfterLostReplyIsIdempotent(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		b, ctx := newBackend(t, defaultClient(t, p.Addr)), t.Context()
		warmUp(t, b)
		before := mustAcquire(t, b, newLease("k", 20*time.Second))
		mustRelease(t, b, before)

		want := newLease("k", 10*time.Second)
		want.Token = before.Token + 1e9
		lost := p.LoseReply(1, "eval")
		held := mustAcquire(t, b, want)
		<-lost
		if held.Token != want.Token {
			t.Errorf("got token %d, want %d: it moves once", held.Token, want.Token)
		}
		lost = p.LoseReply(1, held.Owner)
		if err := b.Renew(ctx, held); err != nil {
			t.Errorf("renew: %v", err)
		}
		<-lost
		lost = p.LoseReply(1, held.Owner)
		if err := b.Release(ctx, held); err != nil {
			t.Errorf("release: %v", err)
		}
		<-lost
		if got := lockKeys(t, direct); len(got) != 0 {
			t.Errorf("there are %q", got)
		}
		if next := mustAcquire(t, b, newLease("k", time.Second)); next.Token != held.Token+1 {
			t.Errorf("got token %d, want %d", next.Token, held.Token+1)
		}
	})
}

// timeoutConn lets one request time out: the first that contains match, as soon as a proxy has kept its
// reply. With a short ReadTimeout, other requests would time out too on a busy machine, and each of them
// would leave the state of an owner behind.
type timeoutConn struct {
	net.Conn
	match    string
	used     *atomic.Bool // shared by the connections of a client
	kept     <-chan struct{}
	timesOut bool
}

func (c *timeoutConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(c.match)) && !c.used.Swap(true) {
		c.timesOut = true
	}
	return c.Conn.Write(p)
}

func (c *timeoutConn) Read(p []byte) (int, error) {
	if c.timesOut {
		<-c.kept
		_ = c.SetReadDeadline(time.Now())
	}
	return c.Conn.Read(p)
}

// The server runs an acquire, but go-redis times out and retries before the reply arrives. The
// acquire must succeed, and a duplicate that arrives after the release must be refused.
func TestClientRetryAfterTimeoutIsIdempotent(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		want := newLease("k", 20*time.Second)
		kept := p.KeepReply(1, want.Owner)
		var used atomic.Bool
		b := newBackend(t, defaultClient(t, p.Addr, func(o *goredis.Options) {
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				c, err := new(net.Dialer).DialContext(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				return &timeoutConn{Conn: c, match: want.Owner, used: &used, kept: kept}, nil
			}
		}))
		warmUp(t, b)
		held := mustAcquire(t, b, want)
		<-kept
		if b.OwnerStates() != 1 {
			t.Error("nothing is known of the request that is on its way")
		}
		mustRelease(t, b, held)
		if b.OwnerStates() != 0 {
			t.Error("the owner's state outlives its release")
		}
		if got := lockKeys(t, direct); len(got) != 0 {
			t.Errorf("there are %q", got)
		}
		if _, err := newBackend(t, direct).Acquire(t.Context(), held); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("a request that came late got %v, want ErrHeld", err)
		}
		if got := lockKeys(t, direct); len(got) != 0 {
			t.Errorf("a request that came late left %q", got)
		}
	})
}

func TestLostReplyIsAnUnknownOutcome(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		b := newBackend(t, redistest.NewClient(t, p.Addr))
		warmUp(t, b)
		ctx := t.Context()
		unknown := func(op string, err error) {
			t.Helper()
			var e *backend.Error
			if !errors.As(err, &e) || e.Op != op || e.Key != "k" || e.Node != p.Addr || errors.Is(err, backend.ErrHeld) ||
				errors.Is(err, backend.ErrLost) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
				t.Errorf("%s: got %v, want an unknown outcome that names key and server", op, err)
			}
		}
		want := newLease("k", 20*time.Second)
		lost := p.LoseReply(1, "eval")
		_, err := b.Acquire(ctx, want)
		unknown("acquire", err)
		<-lost
		held := mustAcquire(t, b, want) // the caller repeats it
		lost = p.LoseReply(1, held.Owner)
		unknown("renew", b.Renew(ctx, held))
		<-lost
		lost = p.LoseReply(1, held.Owner)
		unknown("release", b.Release(ctx, held))
		<-lost
		mustRelease(t, b, held)

		want = newLease("k", 20*time.Second)
		lost = p.LoseReply(1, "eval")
		_, err = b.Acquire(ctx, want)
		unknown("acquire", err)
		<-lost
		if got := lockKeys(t, direct); len(got) != 1 {
			t.Fatalf("there are %q, want the grant that nobody was told of", got)
		}
		mustRelease(t, b, want) // the caller gives up
		if got := lockKeys(t, direct); len(got) != 0 {
			t.Errorf("there are %q", got)
		}
		if got := b.OwnerStates(); got != 1 {
			t.Errorf("%d owners stay, want only the one whose release had no reply", got)
		}
	})
}

func TestLateReleaseLeavesTheNextHoldAlone(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		b := newBackend(t, redistest.NewClient(t, p.Addr))
		warmUp(t, b)
		old := mustAcquire(t, b, newLease("k", 10*time.Second))
		lost := p.LoseReply(1, old.Owner)
		if err := b.Release(t.Context(), old); err == nil {
			t.Fatal("the reply was not lost")
		}
		<-lost
		next := mustAcquire(t, b, newLease("k", 10*time.Second))
		if err := b.Release(t.Context(), old); !errors.Is(err, backend.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		if ownerOf(direct, "k") != next.Owner {
			t.Error("an old release deleted the next hold")
		}
	})
}

// An Acquire was sent twice, and the second copy was refused. The first copy may still arrive and
// take the key. Callers don't release after a refusal, so the backend has to.
func TestBackendReleasesARefusedAttemptThatWasSentTwice(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		b := newBackend(t, defaultClient(t, p.Addr))
		warmUp(t, b)
		direct.Set(t.Context(), "k", "another", 10*time.Second)
		want := newLease("k", 10*time.Second)
		lost := p.LoseReply(1, "eval")
		if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		<-lost
		eventually(t, "the owner's state is dropped", func() bool { return b.OwnerStates() == 0 })
		direct.Del(t.Context(), "k")
		if _, err := newBackend(t, direct).Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("a request that came late got %v, want ErrHeld", err)
		}
		if got := lockKeys(t, direct); len(got) != 0 {
			t.Errorf("a request that came late left %q", got)
		}
	})
}

// An Acquire is refused, and the backend's clean-up release gets no answer. Meanwhile an earlier
// request of the same owner may still take the key. The backend must not report that as a grant,
// since the release would free the key whenever it arrived.
func TestOwnerIsRefusedWhileItsCleanUpMayArrive(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		// Once the channel in down is closed, dials fail, so the backend can't resend its clean-up
		// release.
		var down atomic.Pointer[<-chan struct{}]
		b := newBackend(t, defaultClient(t, p.Addr, func(o *goredis.Options) {
			o.MaxRetries, o.DialerRetries = -1, 1
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if from := down.Load(); from != nil {
					select {
					case <-*from:
						return nil, io.EOF
					default:
					}
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
		}))
		warmUp(t, b)
		want := newLease("k", 20*time.Second)
		late := p.LoseRequest(1, "eval")
		if _, err := b.Acquire(t.Context(), want); err == nil || errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want an unknown outcome", err)
		}
		<-late
		direct.Set(t.Context(), "k", "another", 10*time.Second)
		cleanUp := p.LoseRequest(2, "eval")
		down.Store(&cleanUp)
		if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		<-cleanUp
		direct.Del(t.Context(), "k")
		// Simulate the late arrival of the owner's first request.
		held := mustAcquire(t, newBackend(t, direct), want)
		if err := b.Renew(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Errorf("renewed: %v, and the clean-up is still to come", err)
		}
		if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("acquired: %v, and the clean-up is still to come", err)
		}
		down.Store(nil)
		eventually(t, "the clean-up is sent again", func() bool { return len(lockKeys(t, direct)) == 0 && b.OwnerStates() == 0 })
	})
}

// The clean-up release of a refused attempt can't be sent. The owner stays refused for as long as
// the backend tries again, also after the rest of the owner's state has expired.
func TestOwnerIsRefusedWhileItsCleanUpIsUnsent(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		client := defaultClient(t, p.Addr)
		releases := &unsentScriptsHook{withArg: redis.WakeChannel("k")}
		client.AddHook(releases)
		b := newBackend(t, client)
		warmUp(t, b)
		direct.Set(t.Context(), "k", "another", time.Minute)
		want := newLease("k", 20*time.Second)
		releases.on.Store(true)
		p.LoseReply(1, "eval")
		if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		direct.Del(t.Context(), "k")
		for _, when := range []string{"at once", "without the owner's state"} {
			if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
				t.Fatalf("%s: got %v, want ErrHeld, since the clean-up is still to come", when, err)
			}
			b.ForgetOwners()
		}
		releases.on.Store(false)
		eventually(t, "the clean-up is sent", func() bool { return direct.Exists(t.Context(), redis.TombsKey("k")).Val() == 1 })
	})
}

// unsentScriptsHook fails the scripts that have a certain argument, as a failed dial does.
type unsentScriptsHook struct {
	withArg string
	on      atomic.Bool
}

func (h *unsentScriptsHook) fails(cmd goredis.Cmder) bool {
	if !h.on.Load() || !slices.Contains(cmd.Args(), any(h.withArg)) {
		return false
	}
	cmd.SetErr(&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED})
	return true
}

func (*unsentScriptsHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (h *unsentScriptsHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		if h.fails(cmd) {
			return cmd.Err()
		}
		return next(ctx, cmd)
	}
}

func (h *unsentScriptsHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		rest := slices.DeleteFunc(slices.Clone(cmds), h.fails)
		if len(rest) == 0 {
			return cmds[0].Err()
		}
		return next(ctx, rest)
	}
}

// If a caller never releases, the backend keeps the owner's state in memory for at most MaxTTL.
func TestOwnerStateIsDroppedInTime(t *testing.T) {
	t.Parallel()
	s := redistest.StartNew(t, redistest.Miniredis)
	p := redistest.NewProxy(t, s.Addr)
	b, err := redis.New(redistest.NewClient(t, p.Addr), &redis.Options{MaxTTL: 20 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, b)
	lost := p.LoseReply(1, "eval")
	if _, err := b.Acquire(t.Context(), newLease("k", 20*time.Millisecond)); err == nil {
		t.Fatal("the reply was not lost")
	}
	<-lost
	eventually(t, "the state is dropped", func() bool { return b.OwnerStates() == 0 })
}

// A release hands the lock to a waiter, and its reply is lost. The retry by go-redis then finds
// another holder. The error must say that the request was resent, so that the caller does not
// conclude that it had lost the lock.
func TestRepeatedReleaseReportsThatItWasSentAgain(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		b, other, ctx := newBackend(t, defaultClient(t, p.Addr)), newBackend(t, direct), t.Context()
		warmUp(t, b)
		held, granted := mustAcquire(t, b, newLease("k", queueTestTTL)), make(chan error, 1)
		// Change Start, as a renewal does. Release then runs its script at once, and sends no other
		// request.
		held.Start = time.Now()
		_ = b.Release(ctx, newLease("loads the script", queueTestTTL))
		next := newLease("k", queueTestTTL)
		go func() {
			_, err := other.Wait(ctx, next)
			granted <- err
		}()
		eventually(t, "the other one is in the queue", func() bool { return direct.ZCard(ctx, redis.HandoffKey("k")).Val() == 1 })
		lost := p.LoseReply(1, held.Owner)
		err := b.Release(ctx, held)
		<-lost
		// Accept a nil error too: if the machine stalls, the lock that was passed to the waiter may
		// expire before the retry.
		if err != nil && !backend.SentAgain(err) {
			t.Errorf("got %v, which does not say that it was sent again", err)
		}
		if err := <-granted; err != nil {
			t.Fatal(err)
		}
		mustAcquire(t, other, next)
		if err := b.Release(ctx, held); !errors.Is(err, backend.ErrLost) || backend.SentAgain(err) {
			t.Errorf("a release that is sent once: got %v, want a plain ErrLost", err)
		}
	})
}
