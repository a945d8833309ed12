package redis_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A program's fake may construct a QuarantineError without field names, so the type must keep
// exactly one field.
var _ = redis.QuarantineError(struct{ Err error }{})

// temporaryRefusals are the refusals that end without anybody's help.
var temporaryRefusals = []string{"READONLY", "NOREPLICAS", "BUSY", "LOADING"}

// wantCause checks that err reports the server's refusal with this text, and is not an error that
// package mutex would take for a definite answer.
func wantCause(t *testing.T, op string, err error, text string) {
	t.Helper()
	var e *backend.Error
	switch {
	case !errors.As(err, &e) || e.Op != op || e.Key != "k" || e.Node == "":
		t.Errorf("%s: got %v, want an error that names verb, key and server", op, err)
	case errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrLost):
		t.Errorf("%s: %v is taken for an answer", op, err)
	case !strings.Contains(err.Error(), text):
		t.Errorf("%s: got %v, want one with %s", op, err, text)
	case errors.Is(err, backend.ErrUnavailable) != slices.Contains(temporaryRefusals, text):
		t.Errorf("%s: %v is marked as likely to pass: %v", op, err, !slices.Contains(temporaryRefusals, text))
	}
}

func TestKeyOfAWrongTypeIsReportedAndLeftAlone(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		b := newBackend(t, c)
		c.HSet(t.Context(), "k", "field", "value")
		for op, call := range callsByVerb(b, newLease("k", time.Second)) {
			wantCause(t, op, call(t.Context()), "WRONGTYPE")
		}
		if c.HGet(t.Context(), "k", "field").Val() != "value" {
			t.Error("the hash was changed")
		}
	})
}

func TestMissingOrWrongPasswordIsReported(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := defaultClient(t, s.Addr)
		if err := s.Client().ConfigSet(t.Context(), "requirepass", "hush").Err(); err != nil {
			t.Fatal(err)
		}
		b := newBackend(t, c)
		for op := range callsByVerb(b, backend.Lease{}) {
			// Use a new owner for each operation. The server closes the connection, so a release
			// may be sent twice, and the backend then sends no further request for that owner.
			call := callsByVerb(b, newLease("k", time.Second))[op]
			// Expect a protocol error instead of NOAUTH. These requests have more arguments than the
			// server accepts from an unauthenticated client.
			wantCause(t, op, call(t.Context()), "Protocol error: unauthenticated")
		}
		wrong := defaultClient(t, s.Addr, func(o *goredis.Options) { o.Password = "loud"; o.Protocol = 2 })
		for op, call := range callsByVerb(newBackend(t, wrong), newLease("k", time.Second)) {
			err := call(t.Context())
			wantCause(t, op, err, "WRONGPASS")
			if strings.Contains(err.Error(), "loud") {
				t.Errorf("%s: the error has the password: %v", op, err)
			}
		}
	})
}

func TestLapsedCredentialsAreAnOutage(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		admin, ctx := s.Client().Conn(), t.Context() // this connection stays logged in
		defer admin.Close()
		if err := admin.ConfigSet(ctx, "requirepass", "hush").Err(); err != nil {
			t.Fatal(err)
		}
		var password atomic.Pointer[string]
		password.Store(new("hush"))
		b := newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) {
			o.CredentialsProvider = func() (string, string) { return "", *password.Load() }
		}))
		mustRelease(t, b, mustAcquire(t, b, newLease("k", 20*time.Second)))
		password.Store(new(""))
		if err := admin.ClientKillByFilter(ctx, "type", "normal").Err(); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the first call may use the closed connection
			_, err := b.Acquire(ctx, newLease("k", time.Second))
			if !errors.Is(err, backend.ErrUnavailable) || strings.Contains(err.Error(), "Password") {
				t.Errorf("got %v, want ErrUnavailable without advice", err)
			}
		}
	})
}

func TestMissingPermissionIsReported(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		admin, ctx := s.Client(), t.Context()
		user := func(name string, rules ...string) *redis.Backend {
			args := []any{"acl", "setuser", name, "on", "nopass", "resetkeys"}
			for _, r := range rules {
				args = append(args, r)
			}
			if err := admin.Do(ctx, args...).Err(); err != nil {
				t.Fatal(err)
			}
			return newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) { o.Username, o.Password = name, "any" }))
		}
		noScripts := user("noscripts", "~*", "&*", "+@all", "-evalsha", "-eval", "-set")
		noKeys := user("nokeys", "~other", "&*", "+@all")
		for _, b := range []*redis.Backend{noScripts, noKeys} {
			l := newLease("k", time.Second)
			for op, call := range callsByVerb(b, l) {
				err := call(ctx)
				wantCause(t, op, err, "NOPERM")
				if strings.Contains(err.Error(), l.Owner) {
					t.Errorf("%s: the error has the owner: %v", op, err)
				}
			}
		}
		// The rights in doc/security.md are enough, even without access to a channel.
		least := user("least", slices.Concat(scriptRights, queueRights, wakeRights, []string{"~k", "~distmutex:*", "resetchannels"})...)
		held := mustAcquire(t, least, newLease("k", 20*time.Second))
		if err := least.Renew(ctx, held); err != nil {
			t.Error(err)
		}
		// The waiter gets the lock when the key expires.
		s.Client().PExpire(ctx, "k", 500*time.Millisecond)
		w := newLease("k", 20*time.Second)
		if _, err := least.Wait(ctx, w); err != nil {
			t.Errorf("wait without a channel: %v", err)
		}
		mustRelease(t, least, w)
		if err := least.Release(ctx, held); err != nil && !errors.Is(err, backend.ErrLost) {
			t.Error(err)
		}
		if got := lockKeys(t, admin); len(got) != 0 {
			t.Errorf("there are %q", got)
		}
	})
}

func TestServerThatRefusesWritesIsFullOrUnavailable(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		b := newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) { o.MaxRetries = -1 }))
		plain := newQuietBackend(t, s.Client(), redis.Options{Plain: true})
		tokens, err := redis.NewTokens(c)
		if err != nil {
			t.Fatal(err)
		}
		writes := map[string]func() error{
			"acquire": func() error { _, err := b.Acquire(ctx, newLease("k", time.Second)); return err },
			"wait":    func() error { _, err := b.Wait(ctx, newLease("k", time.Second)); return err },
			"plain":   func() error { _, err := plain.Acquire(ctx, newLease("k", time.Second)); return err },
			"tokens":  func() error { _, err := tokens.Next(ctx, "k", 0); return err },
		}
		acquire := func(prefix string) {
			t.Helper()
			l := newLease("k", time.Second)
			_, err := b.Acquire(ctx, l)
			wantCause(t, "acquire", err, prefix)
			_ = b.Release(ctx, l)
			full := prefix == "OOM" || prefix == "MISCONF"
			for name, call := range writes {
				if err := call(); errors.Is(err, backend.ErrFull) != full || errors.Is(err, backend.ErrUnavailable) == full {
					t.Errorf("%s: %s: %v; want ErrFull: %v, or else ErrUnavailable", prefix, name, err, full)
				}
			}
			if got := lockKeys(t, c); len(got) != 0 {
				t.Errorf("%s: there are %q", prefix, got)
			}
		}
		set := func(name, value string) {
			t.Helper()
			if err := c.ConfigSet(ctx, name, value).Err(); err != nil {
				t.Fatalf("config set %s %s: %v", name, value, err)
			}
		}
		t.Run("OOM", func(t *testing.T) {
			set("maxmemory", "1")
			acquire("OOM")
			set("maxmemory", "0")
		})
		t.Run("OOM after the grant", func(t *testing.T) {
			held := mustAcquire(t, b, newLease("k", 5*time.Second))
			set("maxmemory", "1")
			if err := b.Renew(ctx, held); err != nil {
				t.Errorf("renew: %v", err)
			}
			if err := b.Park(ctx, held, week, nightlyHolder); !errors.Is(err, backend.ErrFull) || mustInspect(t, b, "k").Left > held.TTL {
				t.Errorf("park: %v, want ErrFull and the term unchanged", err)
			}
			mustRelease(t, b, held)
			q := newUndeclaredQuorum(t, []string{s.Addr}, &redis.Options{Logger: slog.New(slog.DiscardHandler)})
			if _, err := q.Acquire(ctx, newLease("k", time.Second)); !errors.Is(err, backend.ErrFull) && !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("a quorum: %v, want ErrFull, or ErrUnavailable on a slow machine", err)
			}
			set("maxmemory", "0")
		})
		t.Run("MISCONF", func(t *testing.T) {
			set("min-replicas-to-write", "1")
			acquire("NOREPLICAS")
			set("min-replicas-to-write", "0")
			failSave(t, c)
			acquire("MISCONF")
			set("save", "")
		})
		mustRelease(t, b, mustAcquire(t, b, newLease("k", 20*time.Second)))
		t.Run("READONLY", func(t *testing.T) {
			demote(t, c)
			acquire("READONLY")
		})
	})
}

// failSave makes a server refuse writes with MISCONF.
func failSave(t *testing.T, c *goredis.Client) {
	t.Helper()
	ctx := t.Context()
	// Make snapshots fail by creating a folder named dump.rdb. The server then can't rename its
	// snapshot to that name.
	dump := filepath.Join(c.ConfigGet(ctx, "dir").Val()["dir"], "dump.rdb", "in the way")
	if err := os.MkdirAll(dump, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := c.ConfigSet(ctx, "save", "1 1").Err(); err != nil {
		t.Fatal(err)
	}
	_ = c.Do(ctx, "bgsave").Err()
	eventually(t, "a snapshot fails", func() bool {
		return strings.Contains(c.Info(ctx, "persistence").Val(), "rdb_last_bgsave_status:err")
	})
}

func TestServerThatIsBusyWithAScriptIsUnavailable(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		b := newBackend(t, c)
		warmUp(t, b)
		c.ConfigSet(ctx, "busy-reply-threshold", "10")
		looping := make(chan struct{})
		go func() {
			defer close(looping)
			endless := goredis.NewClient(&goredis.Options{Addr: s.Addr, MaxRetries: -1, ReadTimeout: -1})
			defer endless.Close()
			endless.Eval(context.Background(), "while true do end", nil)
		}()
		l := newLease("k", time.Second)
		eventually(t, "the server is busy", func() bool { return goredis.HasErrorPrefix(c.Ping(ctx).Err(), "BUSY") })
		for op, call := range callsByVerb(b, l) {
			wantCause(t, op, call(ctx), "BUSY")
		}
		c.ScriptKill(ctx)
		<-looping
		if got := lockKeys(t, c); len(got) != 0 {
			t.Errorf("there are %q", got)
		}
	})
}

func TestServerThatIsLoadingItsDataIsUnavailable(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		b := newBackend(t, c)
		// Each key takes the server a millisecond to load.
		if err := c.ConfigSet(ctx, "key-load-delay", "1000").Err(); err != nil {
			t.Skipf("not checked: this server can't be made to load slowly: %v", err)
		}
		pipe := c.Pipeline()
		for i := range 1000 {
			pipe.Set(ctx, "fill:"+time.Duration(i).String(), i, 0)
		}
		if _, err := pipe.Exec(ctx); err != nil {
			t.Fatal(err)
		}
		c.ConfigSet(ctx, "loading-process-events-interval-bytes", "1024")
		reloaded := make(chan struct{})
		go func() {
			defer close(reloaded)
			slow := goredis.NewClient(&goredis.Options{Addr: s.Addr, MaxRetries: -1, ReadTimeout: -1})
			defer slow.Close()
			slow.Do(context.Background(), "debug", "reload")
		}()
		eventually(t, "the server is loading", func() bool { return goredis.HasErrorPrefix(c.Ping(ctx).Err(), "LOADING") })
		for op, call := range callsByVerb(b, newLease("k", time.Second)) {
			wantCause(t, op, call(ctx), "LOADING")
		}
		<-reloaded
	})
}

// ErrLost must say whether the key is gone or was taken over, so that an operator knows whether to
// look for a restart or for a second holder.
func TestLossSaysWhetherTheKeyIsGoneOrTakenOver(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		b := newBackend(t, c)
		wantLost := func(err error, why string) {
			t.Helper()
			if !errors.Is(err, backend.ErrLost) || !strings.HasSuffix(err.Error(), "lease lost: "+why) {
				t.Errorf("got %v, want ErrLost: %s", err, why)
			}
		}
		held := mustAcquire(t, b, newLease("k", 20*time.Second))
		c.Del(ctx, "k")
		wantLost(b.Renew(ctx, held), "the key is gone")
		mustAcquire(t, b, newLease("k", 20*time.Second))
		wantLost(b.Renew(ctx, held), "taken over or revoked")
		wantLost(b.Release(ctx, held), "taken over or revoked")
	})
}

// An error that is likely to be temporary wraps ErrUnavailable, and says whether the request was
// sent.
func TestDeadServerIsReportedAsUnavailable(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) { o.MaxRetries = -1 }))
		held := mustAcquire(t, b, newLease("k", 20*time.Second))
		s.Kill()
		// The first call may use a connection that was already open.
		_, first := b.Acquire(t.Context(), newLease("k", time.Second))
		_, err := b.Acquire(t.Context(), newLease("k", time.Second))
		if !errors.Is(first, backend.ErrUnavailable) || !errors.Is(err, backend.ErrUnavailable) || !backend.Unsent(err) {
			t.Errorf("acquire: got %v, then %v, unsent %v", first, err, backend.Unsent(err))
		}
		if err := b.Renew(t.Context(), held); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("renew: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Microsecond)
		defer cancel()
		if _, err := b.Acquire(ctx, newLease("k", time.Second)); errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("the caller's own deadline is taken for an outage: %v", err)
		}
	})
}

// With the URL of one server of a cluster, the locks in that server's slots work. The errors for
// all other locks name the right kind of URL.
func TestSingleServerURLOfClusterNodeSuggestsClusterURL(t *testing.T) {
	onCluster(t, 3, 0, func(t *testing.T, c *redistest.Cluster) {
		var log logBuffer
		b, err := openForSlowMachine(t, &redis.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, "redis://"+c.Owner("a").Addr)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(log.String(), "redis+cluster://") {
			t.Errorf("the log does not name the right URL: %s", log.String())
		}
		mustRelease(t, b, mustAcquire(t, b, newLease("a", 20*time.Second)))
		elsewhere := "b"
		for c.Owner(elsewhere) == c.Owner("a") {
			elsewhere += "b"
		}
		if _, err := b.Acquire(t.Context(), newLease(elsewhere, time.Second)); err == nil || !strings.Contains(err.Error(), "redis+cluster://") || errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("a key of another server: got %v", err)
		}
	})
}

// A key without an expiry is not a lock, and a wait for it would never end. The errors must say
// that the key has no expiry, and the log must say it exactly once.
func TestKeyWithoutAnExpiryIsReported(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		s.Client().Set(t.Context(), "k", "data", 0)
		for name, o := range map[string]redis.Options{"handoff": {}, "unordered": {Unordered: true}, "plain": {Plain: true}} {
			var log logBuffer
			o.Logger = slog.New(slog.NewTextHandler(&log, nil))
			b := newBackendWithOptions(t, s.Client(), &o)
			for range 3 {
				if _, err := b.Acquire(t.Context(), newLease("k", time.Second)); !errors.Is(err, backend.ErrHeld) || !strings.Contains(err.Error(), "no expiry") {
					t.Errorf("%s: got %v, want ErrHeld that says why", name, err)
				}
			}
			eventually(t, "a wait that ends says why it was in vain", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				// This Wait is retried, since it may time out before its request reaches the
				// server.
				_, err := b.Wait(ctx, newLease("k", time.Second))
				return errors.Is(err, context.DeadlineExceeded) && strings.Count(err.Error(), "no expiry") == 1
			})
			if strings.Count(log.String(), "no expiry") != 1 {
				t.Errorf("%s: the log has: %s", name, log.String())
			}
		}
	})
}

// Identity, which a quorum calls on its nodes, also reports an unreachable server as
// ErrUnavailable.
func TestIdentityReportsDeadServerAsUnavailable(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, defaultClient(t, s.Addr, func(o *goredis.Options) { o.MaxRetries = -1 }))
		s.Kill()
		if _, err := b.Identity(t.Context()); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v", err)
		}
	})
}

func TestClusterNodeWithoutRoomForAClientIsUnavailable(t *testing.T) {
	m := redistest.RunMiniredis(t)
	m.SetError("ERR max number of clients + cluster connections reached")
	for constructor, err := range firstCallErrors(t, redistest.NewClient(t, m.Addr())) {
		if !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("%s: got %v, want ErrUnavailable", constructor, err)
		}
	}
}

func TestServerAtMaxClientsIsNamed(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		if err := s.Look().ConfigSet(t.Context(), "maxclients", "1").Err(); err != nil {
			t.Fatal(err)
		}
		var log logBuffer
		opened, err := openForSlowMachine(t, &redis.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, "redis://"+s.Addr)
		if err != nil || !strings.Contains(log.String(), "maxclients") {
			t.Fatalf("Open returned %v, and logged: %s", err, log.String())
		}
		own := newQuietBackend(t, defaultClient(t, s.Addr), redis.Options{})
		for _, b := range []backend.Backend{opened, own} {
			_, err := b.Acquire(t.Context(), newLease("k", time.Second))
			if !errors.Is(err, backend.ErrUnavailable) || !backend.Unsent(err) || !strings.Contains(err.Error(), "maxclients") {
				t.Errorf("got %v, want an unsent ErrUnavailable that names maxclients", err)
			}
			// A program's own client reports the reply or a hang-up instead.
			if b == opened && !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("got %v, want a refused connection, after which a session pauses only briefly", err)
			}
		}
	})
}

// startProtectedServer returns the address of a fake server in protected mode. A real server would
// admit a client on loopback.
func startProtectedServer(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = c.Read(make([]byte, 1024))
			_, _ = c.Write([]byte("-DENIED Redis is running in protected mode\r\n"))
			c.Close()
		}
	}()
	return l.Addr().String()
}

func TestProtectedModeIsNamedAndIsNoOutage(t *testing.T) {
	var log logBuffer
	b, err := openForSlowMachine(t, &redis.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, "redis://"+startProtectedServer(t))
	if err != nil || !strings.Contains(log.String(), "protected mode") {
		t.Fatalf("Open returned %v, and logged: %s", err, log.String())
	}
	_, err = b.Acquire(t.Context(), newLease("k", time.Second))
	if errors.Is(err, backend.ErrUnavailable) || !backend.Unsent(err) || !strings.Contains(err.Error(), "protected mode") {
		t.Errorf("got %v, want an unsent error that names protected mode, and no ErrUnavailable", err)
	}
}

// A leader or a waiter must outlast a server that has restarted with a wrong configuration.
func TestProtectedModeOfAServerThatWorkedIsAnOutage(t *testing.T) {
	working, protected := redistest.RunMiniredis(t), startProtectedServer(t)
	var target atomic.Pointer[string]
	target.Store(new(working.Addr()))
	dial := client.Dialer(longTimeout, nil)
	b := newBackend(t, defaultClient(t, working.Addr(), func(o *goredis.Options) {
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dial(ctx, network, *target.Load())
		}
	}))
	warmUp(t, b)
	target.Store(&protected)
	redistest.CloseMiniredis(working)
	eventually(t, "the error names protected mode", func() bool {
		_, err := b.Acquire(t.Context(), newLease("k", time.Second))
		if !errors.Is(err, backend.ErrUnavailable) {
			t.Fatalf("got %v, want ErrUnavailable", err)
		}
		return strings.Contains(err.Error(), "is in protected mode")
	})
}

func TestQuorumLocksBesideANodeInProtectedMode(t *testing.T) {
	o := &redis.Options{Unguarded: true, Logger: slog.New(slog.DiscardHandler)}
	o.Quorum.NodeTimeout = longTimeout
	q, err := openForSlowMachine(t, o, "redis://"+startProtectedServer(t),
		"redis://"+redistest.RunMiniredis(t).Addr(), "redis://"+redistest.RunMiniredis(t).Addr())
	if err != nil {
		t.Fatal(err)
	}
	releaseShortLease(t, q, acquireShortLease(t, q, "k", 30*time.Second))
}

func TestClientWithoutAnAddressIsNoOutage(t *testing.T) {
	for name, c := range map[string]goredis.UniversalClient{
		"sentinels": goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: "locks"}),
		"a cluster": goredis.NewClusterClient(&goredis.ClusterOptions{}),
		"a Ring":    goredis.NewRing(&goredis.RingOptions{}),
	} {
		defer c.Close()
		_, err := newQuietBackend(t, c, redis.Options{}).Acquire(t.Context(), newLease("k", time.Second))
		if err == nil || errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("%s: got %v, want a permanent error", name, err)
		}
	}
}

// A server that requires a password closes the connection on an unauthenticated acquire. That also
// fails warnIfUnfit's check in the same pipeline. The warning must still say that a password is
// missing.
func TestFirstWarningNamesTheMissingPassword(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		if err := s.Client().ConfigSet(t.Context(), "requirepass", "hush").Err(); err != nil {
			t.Fatal(err)
		}
		for range 5 { // repeat, since the check is not always sent after the acquire
			var log logBuffer
			b := newBackendWithOptions(t, defaultClient(t, s.Addr), &redis.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
			_, err := b.Acquire(t.Context(), newLease("k", time.Second))
			wantCause(t, "acquire", err, "wants a password")
			eventually(t, "a warning is logged", func() bool { return log.String() != "" })
			if !strings.Contains(log.String(), "wants a password") {
				t.Fatalf("the log does not name the password: %s", log.String())
			}
		}
	})
}
