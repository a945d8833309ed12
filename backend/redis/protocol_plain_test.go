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
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func newPlain(t testing.TB, c goredis.UniversalClient) *redis.Backend {
	t.Helper()
	return newQuietBackend(t, c, redis.Options{Plain: true})
}

// hideNativeDelete makes a client's server appear to have no native delete command.
func hideNativeDelete(c *goredis.Client) *goredis.Client {
	c.AddHook(&noNativeDeleteHook{})
	return c
}

type noNativeDeleteHook struct{ goredis.Hook }

func (*noNativeDeleteHook) DialHook(next goredis.DialHook) goredis.DialHook          { return next }
func (*noNativeDeleteHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (*noNativeDeleteHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		for _, cmd := range cmds {
			if cmd.Name() == "delex" || cmd.Name() == "delifeq" {
				cmd.Args()[0] = "no-such-command"
			}
		}
		return next(ctx, cmds)
	}
}

// withAndWithoutNativeDelete runs a test with the native delete command, if the server has one, and
// again with the transaction that replaces it.
func withAndWithoutNativeDelete(t *testing.T, test func(t *testing.T, s *redistest.Server, edit func(*goredis.Client) *goredis.Client)) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		t.Run("native", func(t *testing.T) {
			test(t, s, func(c *goredis.Client) *goredis.Client { return c })
		})
		s.Wipe()
		t.Run("watched", func(t *testing.T) { test(t, s, hideNativeDelete) })
	})
}

// Two flavours have a native delete command and two do not, so this test covers both ways to
// release.
func TestConformanceOfPlain(t *testing.T) {
	effort.Long(t, "the suite with every option and client")
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		client := func(t testing.TB) backend.Backend {
			return newPlain(t, goredis.NewClient(longTimeoutOptions(s.Addr)))
		}
		conformance.Run(t, relaxForMiniredis(conformance.Harness{
			New:      client,
			Peer:     func(t testing.TB, _ backend.Backend) backend.Backend { return client(t) },
			Unfenced: true,
		}, s.Flavour))
	})
}

// One flavour is enough for the cases that need tokens, since TestConformanceOfPlain runs on all
// flavours.
func TestConformanceOfPlainWithTokensFromElsewhere(t *testing.T) {
	effort.Long(t, "the suite with every option and client")
	t.Parallel()
	f := redistest.Flavours()[0]
	addr, tokens := redistest.StartNew(t, f).Addr, new(fencing.Counter)
	client := func(t testing.TB) backend.Backend {
		return backend.Wrap(newPlain(t, redistest.NewClient(t, addr)), fencing.Middleware(tokens))
	}
	conformance.Run(t, relaxForMiniredis(conformance.Harness{
		New:  client,
		Peer: func(t testing.TB, _ backend.Backend) backend.Backend { return client(t) },
	}, f))
}

func TestConformanceOfAPlainQuorum(t *testing.T) {
	effort.Long(t, "the suite with every option and client")
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		// Run on one server flavour only. TestConformanceOfPlain already covers each flavour's
		// commands.
		if !isSelectedFlavour(f, 1) {
			return
		}
		servers := redistest.Start(t, f, 3)
		client := func(t testing.TB) backend.Backend {
			var clients []goredis.UniversalClient
			for _, s := range servers {
				clients = append(clients, redistest.NewClient(t, s.Addr))
			}
			q, err := redis.NewQuorum(clients, &redis.Options{Plain: true, Unguarded: true, Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { mustClose(t, q) })
			return q
		}
		conformance.Run(t, relaxForMiniredis(conformance.Harness{
			New:      client,
			Peer:     func(t testing.TB, _ backend.Backend) backend.Backend { return client(t) },
			Unfenced: true,
		}, f))
	})
}

// The minimal rights in doc/dev/formats/wire.md are enough, and no script is sent.
func TestPlainNeedsNoScriptsAndKeepsNothingButTheLock(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		admin, ctx := s.Client(), t.Context()
		rules := strings.Fields("acl setuser app on nopass resetkeys ~k resetchannels &distmutex:* -@all +set +get +pttl +pexpire +del " +
			"+watch +unwatch +multi +exec +publish +subscribe +unsubscribe +ping +hello +client +info")
		var args []any
		for _, r := range rules {
			args = append(args, r)
		}
		if name := nativeDeleteName(s.Flavour); name != "" {
			args = append(args, "+"+name)
		}
		if err := admin.Do(ctx, args...).Err(); err != nil {
			t.Fatal(err)
		}
		b := newPlain(t, defaultClient(t, s.Addr, func(o *goredis.Options) { o.Username, o.Password = "app", "any" }))
		admin.ConfigResetStat(ctx)
		want := newLease("k", 10*time.Second)
		held := mustAcquirePlainly(t, b, want)
		mustAcquirePlainly(t, b, want)
		if err := b.Renew(ctx, held); err != nil {
			t.Error(err)
		}
		if seen, err := b.Acquire(ctx, newLease("k", time.Second)); !errors.Is(err, backend.ErrHeld) || seen.TTL <= 0 || seen.TTL > 10*time.Second {
			t.Errorf("got %v with %v left, want ErrHeld with up to 10s", err, seen.TTL)
		}
		woken := make(chan error)
		go func() { _, err := b.Wait(ctx, newLease("k", time.Second)); woken <- err }()
		eventually(t, "the waiter listens", func() bool { return b.Listening("k") })
		mustRelease(t, b, held)
		if err := <-woken; err != nil {
			t.Errorf("wait: %v", err)
		}
		if keys := storedKeys(t, admin); len(keys) != 0 {
			t.Errorf("there are %q", keys)
		}
		for name := range commandCounts(t, admin) {
			if strings.HasPrefix(name, "eval") || strings.HasPrefix(name, "script") || strings.HasPrefix(name, "fcall") {
				t.Errorf("the server ran %s", name)
			}
		}
		// The counts of DELEX and DELIFEQ include one call that tests whether the server has the
		// command.
		wantCommandCounts(t, admin, map[redistest.Flavour]map[string]int{
			redistest.Redis7:  {"watch": 3, "exec": 3, "del": 1, "pexpire": 2},
			redistest.Redis8:  {"watch": 2, "exec": 2, "del": 0, "pexpire": 2, "delex": 2},
			redistest.Valkey9: {"watch": 2, "exec": 2, "del": 0, "pexpire": 2, "delifeq": 2},
		}[s.Flavour])
	})
}

func mustAcquirePlainly(t *testing.T, b backend.Backend, want backend.Lease) backend.Lease {
	t.Helper()
	got, err := b.Acquire(t.Context(), want)
	if err != nil || got.Owner != want.Owner || got.Key != want.Key || got.TTL != want.TTL || got.Token != 0 {
		t.Fatalf("acquire: got %v with term %v, token %d; want a grant for %v without one", err, got.TTL, got.Token, want.TTL)
	}
	return got
}

func TestPlainRefusesTokensThatItCantGive(t *testing.T) {
	t.Parallel()
	b := newPlain(t, defaultClient(t, redistest.Unused(t)))
	l := newLease("k", time.Second)
	l.Token = 1
	var e *backend.InvalidError
	if _, err := b.Acquire(t.Context(), l); !errors.As(err, &e) || e.Field != "Token" {
		t.Errorf("got %v, want an InvalidError of Token", err)
	}
	e = nil
	clients := []goredis.UniversalClient{defaultClient(t, redistest.Unused(t)), defaultClient(t, redistest.Unused(t)), defaultClient(t, redistest.Unused(t))}
	if _, err := redis.NewQuorum(clients, &redis.Options{Plain: true}); !errors.As(err, &e) || e.Field != "Plain" {
		t.Errorf("a guarded quorum: got %v, want an InvalidError of Plain", err)
	}
}

// If the owner already holds the key, Acquire renews the key before granting it again. Otherwise
// the key could expire right after the grant.
func TestPlainAcquireOfOnesOwnKeyStartsItsTermAnew(t *testing.T) {
	withAndWithoutNativeDelete(t, func(t *testing.T, s *redistest.Server, edit func(*goredis.Client) *goredis.Client) {
		b := newPlain(t, edit(redistest.NewClient(t, s.Addr)))
		want := newLease("k", 20*time.Second)
		mustAcquirePlainly(t, b, want)
		wantTermRestarts(t, s.Client(), func() { mustAcquirePlainly(t, b, want) })
		mustRelease(t, b, want)
	})
}
