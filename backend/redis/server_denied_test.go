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
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// wantAdvice checks that err is a permanent error from the server, and contains each of words. If a
// word begins with "not ", the rest of that word must be absent.
func wantAdvice(t *testing.T, err error, words ...string) {
	t.Helper()
	if _, isReply := errors.AsType[goredis.Error](err); !isReply || errors.Is(err, backend.ErrUnavailable) {
		t.Fatalf("got %v, want the server's denial", err)
	}
	for _, w := range words {
		if w, absent := strings.CutPrefix(w, "not "); strings.Contains(err.Error(), w) == absent {
			t.Errorf("%q should be absent (%t) in: %v", w, absent, err)
		}
	}
}

func tryAcquire(t *testing.T, b backend.Backend, key string) error {
	_, err := b.Acquire(t.Context(), newLease(key, time.Second))
	return err
}

func TestDenialNamesWhatIsMissingAndTheRemedy(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		client := func(rights string) *goredis.Client {
			return defaultClient(t, s.Addr, createUser(t, []*redistest.Server{s}, strings.Fields("+@all &* "+rights)...))
		}
		for rights, words := range map[string][]string{
			"~* -time":          {"scripts call TIME", "allow +time", "Options.Plain"},
			"~* -zscore":        {"scripts call ZSCORE", "allow +zscore", "Options.Plain"},
			"~* -set":           {"scripts call SET", "allow +set", "not Plain"},
			"~* -eval -evalsha": {"allow +eval +evalsha", "Options.Plain", "not scripts call"},
			"~app/*":            {"allow ~distmutex:1:*", "backend.Prefix", "Options.Plain"},
			"~distmutex:1:*":    {"the lock's key", "backend.Prefix"},
		} {
			t.Run(rights, func(t *testing.T) { wantAdvice(t, tryAcquire(t, newBackend(t, client(rights)), "app/job"), words...) })
		}

		t.Run("the remedies work", func(t *testing.T) {
			plain := newQuietBackend(t, client("~app/* -time -eval -evalsha"), redis.Options{Plain: true})
			wantAdvice(t, tryAcquire(t, plain, "job"), "backend.Prefix", "not Plain", "not distmutex:1:")
			if err := tryAcquire(t, plain, "app/plain"); err != nil {
				t.Error(err)
			}
			prefixed := backend.Wrap(newBackend(t, client("~app/* ~distmutex:1:*")), backend.Prefix("app/"))
			if err := tryAcquire(t, prefixed, "prefixed"); err != nil {
				t.Error(err)
			}
		})
		t.Run("tokens", func(t *testing.T) {
			tokens, err := redis.NewTokens(client("~app/*"))
			if err == nil {
				_, err = tokens.Next(t.Context(), "app/job", 0)
			}
			wantAdvice(t, err, "allow ~distmutex:1:*", "not Plain")
			createUser(t, []*redistest.Server{s}, "~*", "+evalsha", "+eval", "+get", "+set")
			_, err = tokens.Next(t.Context(), "app/job", 0)
			wantAdvice(t, err, "scripts call TIME", "allow +time", "not Plain")
		})
		t.Run("quorum", func(t *testing.T) {
			s.Wipe()
			open := func(rights string) *redis.Quorum {
				o := &redis.Options{Quorum: quorum.Options{NodeTimeout: longTimeout}, Logger: slog.New(slog.DiscardHandler)}
				q, err := redis.NewQuorum([]goredis.UniversalClient{client(rights)}, o)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { mustClose(t, q) })
				return q
			}
			mustDeclareNew(t, open("~*"))
			wantAdvice(t, tryAcquire(t, open("~* -zscore").FirstNode(), "app/job"), "scripts call ZSCORE", "allow +zscore")
			wantAdvice(t, tryAcquire(t, open("~app/*").FirstNode(), "app/job"), "allow ~distmutex:1:*")
		})
	})
}

// parseAdvisedRights returns the list of ACL rights that follows phrase in the text of err.
func parseAdvisedRights(t *testing.T, err error, phrase string) string {
	t.Helper()
	wantAdvice(t, err, phrase+" +")
	_, rest, _ := strings.Cut(err.Error(), phrase+" +")
	return "+" + rest[:strings.IndexAny(rest, ",:")]
}

func TestAdvisedRightsSuffice(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		open := func(rights string, o redis.Options) backend.Backend {
			as := createUser(t, []*redistest.Server{s}, strings.Fields("~* +@connection "+rights)...)
			return newQuietBackend(t, defaultClient(t, s.Addr, as), o)
		}
		cycle := func(b backend.Backend, key string) error {
			held, err := b.Acquire(t.Context(), newLease(key, 30*time.Second))
			if err != nil {
				return err
			}
			if err := b.Renew(t.Context(), held); err != nil {
				return err
			}
			return b.Release(t.Context(), held)
		}
		plain := redis.Options{Plain: true}
		noScripts := cycle(open("+@read +@write", redis.Options{}), "a")
		if err := cycle(open(parseAdvisedRights(t, noScripts, "allow"), redis.Options{}), "b"); err != nil {
			t.Errorf("with the rights for scripts: %v", err)
		}
		if err := cycle(open(parseAdvisedRights(t, noScripts, "the user needs"), plain), "c"); err != nil {
			t.Errorf("with Plain and its rights: %v", err)
		}
		noWatch := cycle(open("+@read +@write", plain), "d")
		if err := cycle(open(parseAdvisedRights(t, noWatch, "WATCH: allow"), plain), "e"); err != nil {
			t.Errorf("with the rights that Plain asks for: %v", err)
		}
	})
}

func TestOpenReportsMissingINFOPermission(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		url := "redis://app:p%40ss@" + s.Addr
		o := &redis.Options{Logger: slog.New(slog.DiscardHandler)}
		createUser(t, []*redistest.Server{s}, "~*", "+@all", "-@dangerous")
		_, err := redis.OpenQuorum(t.Context(), o, url)
		wantAdvice(t, err, "INFO: allow +info")
		_, err = redis.Open(t.Context(), o, url)
		createUser(t, []*redistest.Server{s}, "~*", "+@all", "-@dangerous", parseAdvisedRights(t, err, "INFO: allow"))
		b, err := redis.Open(t.Context(), o, url)
		if err != nil {
			t.Fatal(err)
		}
		mustClose(t, b)
	})
}

// If a script calls a command that the server lacks, the server's error does not name it. The
// backend's error must name the command, and must not suggest granting a permission.
func TestCommandThatTheServerLacksIsNamed(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, defaultClient(t, s.Addr))
		for range 2 { // the script is sent first as text, then as a hash
			wantAdvice(t, tryAcquire(t, b, "job"), "scripts call TIME", "Options.Plain", "not allow +")
		}
	}, "--rename-command", "TIME", "hidden")
}

// noScriptClockHook imitates a service that allows TIME, but not in scripts. It replaces TIME in
// each script with a command that scripts may not call.
type noScriptClockHook struct{ replyRewriteHook }

func (noScriptClockHook) change(cmds ...goredis.Cmder) {
	for _, cmd := range cmds {
		switch args := cmd.Args(); cmd.Name() {
		case "evalsha":
			args[1] = strings.Repeat("0", 40) // the server asks for the text
		case "eval":
			args[1] = strings.ReplaceAll(args[1].(string), "'TIME'", "'MULTI'")
		}
	}
}

func (h noScriptClockHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		h.change(cmd)
		return next(ctx, cmd)
	}
}

func (h noScriptClockHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		h.change(cmds...)
		return next(ctx, cmds)
	}
}

func TestServiceWhoseScriptsHaveNoClockWorksWithPlain(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := defaultClient(t, s.Addr)
		c.AddHook(noScriptClockHook{})
		wantAdvice(t, tryAcquire(t, newBackend(t, c), "job"), "scripts call TIME", "Options.Plain", "not allow +")
		if err := tryAcquire(t, newQuietBackend(t, c, redis.Options{Plain: true}), "job"); err != nil {
			t.Errorf("with Plain: %v", err)
		}
		tokens, err := redis.NewTokens(c)
		if err == nil {
			_, err = tokens.Next(t.Context(), "job", 0)
		}
		if err != nil {
			t.Errorf("a token for a lock with Plain: %v", err)
		}
	})
}
