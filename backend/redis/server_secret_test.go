package redis_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// clientLog collects what go-redis itself logs. All tests share it, since go-redis's logger can be
// set only before its first use.
var clientLog logBuffer

type clientLogger struct{}

func (clientLogger) Printf(_ context.Context, format string, v ...any) {
	line := fmt.Sprintf(format, v...)
	fmt.Fprintln(&clientLog, line)
	fmt.Fprintln(os.Stderr, "redis:", line)
}

func init() { goredis.SetLogger(clientLogger{}) }

// tracingHook records everything about commands that the hook of a tracing library could see.
type tracingHook struct{ *logBuffer }

func (tr tracingHook) DialHook(next goredis.DialHook) goredis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := next(ctx, network, addr)
		fmt.Fprintln(tr, "dial", addr, err)
		return c, err
	}
}

func (tr tracingHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		err := next(ctx, cmd)
		tr.write(cmd)
		return err
	}
}

func (tr tracingHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		err := next(ctx, cmds)
		for _, cmd := range cmds {
			tr.write(cmd)
		}
		return err
	}
}

// write records a command. It skips HELLO and AUTH, in which go-redis shows the password to hooks
// whether or not distmutex uses the client. See doc/security.md.
func (tr tracingHook) write(cmd goredis.Cmder) {
	if name := cmd.Name(); name == "hello" || name == "auth" {
		return
	}
	fmt.Fprintf(tr, "%s | %v | %+v | %#v | %q | %v\n", cmd, cmd.Args(), cmd.Args(), cmd.Args(), cmd.Args(), cmd.Err())
}

const (
	secretOwner    = "sesame-the-owner"
	secretPassword = "sesame-the-password"
)

// No span, log or error contains an owner or a password, whatever happens.
func TestOutputRevealsNoOwnerOrPassword(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		servers := redistest.Start(t, f, 3, "--requirepass", secretPassword)
		var seen logBuffer
		for name, o := range loggingOptions(&seen) {
			recordAllScenarios(t, &seen, servers, o)
			for _, want := range []string{"<owner>", "WRONGPASS", "held by another", "lease lost", "NOAUTH", "WRONGTYPE", "context canceled"} {
				if !strings.Contains(seen.String(), want) {
					t.Errorf("%s: nothing of %q was seen, so this checked too little", name, want)
				}
			}
		}
		for what, text := range map[string]string{"spans, logs and errors": seen.String(), "go-redis's log": clientLog.String()} {
			for line := range strings.Lines(text) {
				if strings.Contains(line, "sesame") {
					t.Errorf("%s have a secret: %s", what, line)
				}
			}
		}
	})
}

// loggingOptions returns the options of each mode under test, with a logger that writes to seen.
func loggingOptions(seen *logBuffer) map[string]*redis.Options {
	log := slog.New(slog.NewJSONHandler(seen, &slog.HandlerOptions{Level: slog.LevelDebug}))
	return map[string]*redis.Options{
		"fenced": {Logger: log}, // uses scripts and native commands
		"plain":  {Logger: log, Plain: true, Unguarded: true},
	}
}

// recordAllScenarios provokes each kind of failure on one server and on a quorum, and writes the
// output to seen.
func recordAllScenarios(t *testing.T, seen *logBuffer, servers []*redistest.Server, o *redis.Options) {
	client := func(s *redistest.Server, password string) goredis.UniversalClient {
		c := goredis.NewClient(&goredis.Options{Addr: s.Addr, Password: password, ReadTimeout: 200 * time.Millisecond, MaxRetries: -1, DialerRetries: 1})
		t.Cleanup(func() { c.Close() })
		c.AddHook(tracingHook{seen})
		return c
	}
	for _, password := range []string{secretPassword, "sesame-but-wrong", ""} {
		var clients []goredis.UniversalClient
		for _, s := range servers {
			clients = append(clients, client(s, password))
		}
		recordMethodErrors(t, seen, newBackendWithOptions(t, clients[0], o), clients[0])
		q, err := redis.NewQuorum(clients, o)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(seen, q.DeclareNew(t.Context()))
		recordMethodErrors(t, seen, q, clients[0])
		mustClose(t, q)
		for _, u := range []string{"redis://:" + password + "@" + servers[0].Addr, "redis+cluster://:" + password + "@" + servers[0].Addr, "redis+sentinel://:" + password + "@" + servers[0].Addr + "/x"} {
			b, err := redis.Open(t.Context(), o, u)
			fmt.Fprintln(seen, err)
			if err == nil {
				fmt.Fprintln(seen, b.Close(t.Context()))
			}
		}
	}
	b := newBackendWithOptions(t, client(servers[0], secretPassword), o)
	servers[0].Freeze()
	recordMethodErrors(t, seen, b, nil)
	servers[0].Kill()
	recordMethodErrors(t, seen, b, nil)
	servers[0].Restart()
}

// recordMethodErrors calls b's locking methods in each state of the key, and writes each error to
// seen.
func recordMethodErrors(t *testing.T, seen *logBuffer, b redis.Closer, admin goredis.UniversalClient) {
	ctx := t.Context()
	tell := func(what string, err error) { fmt.Fprintf(seen, "%s: %v | %+v | %#v | %q\n", what, err, err, err, err) }
	dead, cancel := context.WithCancel(ctx)
	cancel()
	all := func(ctx context.Context, l backend.Lease) {
		got, err := b.Acquire(ctx, l)
		tell("acquire", err)
		l.Token = max(l.Token, got.Token)
		tell("renew", b.Renew(ctx, l))
		if w, ok := backend.As[backend.Waiter](b); ok {
			short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
			_, err := w.Wait(short, l)
			tell("wait", err)
			cancel()
		}
	}
	key := func(owner string) backend.Lease {
		return backend.Lease{Key: "k", Owner: owner, TTL: 200 * time.Millisecond, Start: time.Now()}
	}
	first := key(secretOwner + "-1")
	all(ctx, first)
	all(ctx, key(secretOwner+"-2")) // the key is held
	all(dead, key(secretOwner+"-3"))
	first.Token = 1
	tell("release", b.Release(ctx, first))
	tell("release again", b.Release(dead, first))
	if admin == nil {
		return
	}
	late := key(secretOwner + "-4")
	late.Token = 1
	late.Start = late.Start.Add(-time.Second)
	tell("renew what is lost", b.Renew(ctx, late))
	tell("release what is lost", b.Release(ctx, late))
	admin.HSet(ctx, "k", "field", "value")
	all(ctx, key(secretOwner+"-5"))
	admin.Del(ctx, "k")
	admin.Set(ctx, "k", "another", 0)
	all(ctx, key(secretOwner+"-6"))
	admin.Del(ctx, "k")
	for _, bad := range []backend.Lease{{Owner: secretOwner}, {Key: "k", Owner: secretOwner, TTL: -1}, {Key: "k\x00", Owner: secretOwner, TTL: time.Second}} {
		all(ctx, bad)
	}
}

// A server echoes the arguments of an unknown command, and a script's arguments include the secret
// owner. The backend's error must not contain the owner.
func TestErrorOfAServerWithoutEvalshaHasNoOwner(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		for _, unordered := range []bool{false, true} {
			b := newQuietBackend(t, defaultClient(t, s.Addr), redis.Options{Unordered: unordered})
			l := newLease("k", time.Second)
			for op, call := range callsByVerb(b, l) {
				_ = call(t.Context()) // the first call sends the script's text
				err := call(t.Context())
				if op == "acquire" { // the others may need no script
					wantCause(t, op, err, "unknown command 'evalsha'")
				}
				if err != nil && strings.Contains(err.Error(), l.Owner[:4]) {
					t.Errorf("%s: the error has the owner: %v", op, err)
				}
			}
		}
	}, "--rename-command", "EVALSHA", "hidden")
}
