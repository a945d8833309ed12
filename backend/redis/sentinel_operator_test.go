package redis_test

// This file tests what happens while an operator points sentinels at another primary.

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func mustRun(t *testing.T, s *redistest.Server, command ...any) {
	t.Helper()
	if err := s.Look().Do(t.Context(), command...).Err(); err != nil {
		t.Fatal(err)
	}
}

// opaqueError keeps its cause out of its text. It unwraps like an error with several causes.
type opaqueError struct{ cause error }

func (opaqueError) Error() string     { return "the shop's cache has failed" }
func (e opaqueError) Unwrap() []error { return []error{e.cause} }

// pipelineHook is a hook for pipelines only.
type pipelineHook func(ctx context.Context, cmds []goredis.Cmder, next goredis.ProcessPipelineHook) error

func (pipelineHook) DialHook(next goredis.DialHook) goredis.DialHook          { return next }
func (pipelineHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }
func (h pipelineHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error { return h(ctx, cmds, next) }
}

// wrapNils is a pipelineHook that wraps each error that matches goredis.Nil.
func wrapNils(ctx context.Context, cmds []goredis.Cmder, next goredis.ProcessPipelineHook) error {
	wrap := func(err error) error {
		if errors.Is(err, goredis.Nil) {
			return opaqueError{err}
		}
		return err
	}
	err := next(ctx, cmds)
	for _, cmd := range cmds {
		cmd.SetErr(wrap(cmd.Err()))
	}
	return wrap(err)
}

// sentinelSetUps make each kind of backend from a client for sentinels.
var sentinelSetUps = map[string]func(*testing.T, *goredis.Client) backend.Backend{
	"scripts": func(t *testing.T, c *goredis.Client) backend.Backend { return newBackend(t, c) },
	"wrapped": func(t *testing.T, c *goredis.Client) backend.Backend { return newBackend(t, wrappedClient{c}) },
	"plain": func(t *testing.T, c *goredis.Client) backend.Backend {
		return newQuietBackend(t, c, redis.Options{Plain: true})
	},
	"plain with a hook": func(t *testing.T, c *goredis.Client) backend.Backend {
		c.AddHook(pipelineHook(wrapNils))
		return newQuietBackend(t, c, redis.Options{Plain: true})
	},
}

// callsOn returns each call of b that has to reach the server of held.
func callsOn(ctx context.Context, b backend.Backend, held backend.Lease) map[string]func() error {
	return map[string]func() error{
		"acquire": func() error { _, err := b.Acquire(ctx, newLease(held.Key+" too", time.Minute/2)); return err },
		"renew":   func() error { return b.Renew(ctx, held) },
		"release": func() error { return b.Release(ctx, held) },
		"inspect": func() error { _, err := backend.Resolve(b).Inspect(ctx, held.Key); return err },
	}
}

// The test also shows that this version of go-redis words the error as package redisclient expects.
func TestPrimaryThatTheSentinelsHaveForgottenIsAnOutage(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := redistest.StartSentinels(t, f, 0, 1), t.Context()
		newClient := func() *goredis.Client { return s.AskingClient(t, redistest.Watched) }
		calls := map[string]func() error{}

		declared := newOneNodeQuorum(t, newClient())
		if err := declared.DeclareNew(ctx); err != nil {
			t.Fatal(err)
		}
		s.DeclareNew()
		calls["after DeclareNew"] = func() error { _, err := declared.Acquire(ctx, newLease("k", time.Second)); return err }
		q := newOneNodeQuorum(t, newClient())
		backends := map[string]backend.Backend{"quorum": q}
		for name, setUp := range sentinelSetUps {
			backends[name] = setUp(t, newClient())
		}
		for name, b := range backends {
			held, err := b.Acquire(ctx, newLease(name, time.Minute/2))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := b.Acquire(ctx, newLease(name, time.Minute/2)); !errors.Is(err, backend.ErrHeld) {
				t.Errorf("%s: got %v for a held key, want ErrHeld", name, err)
			}
			for verb, call := range callsOn(ctx, b, held) {
				calls[name+": "+verb] = call
			}
		}
		calls["list"] = func() error { _, err := backend.Resolve(backends["scripts"]).List(ctx, ""); return err }
		tokens, _ := redis.NewTokens(newClient())
		calls["token"] = func() error { _, err := tokens.Next(ctx, "k", 0); return err }
		if err := calls["token"](); err != nil {
			t.Fatal(err)
		}

		s.Forget(t)
		for _, name := range slices.Backward(slices.Sorted(maps.Keys(calls))) { // renew before release
			if err := calls[name](); !errors.Is(err, backend.ErrUnavailable) || backend.IsDefinite(err) {
				t.Errorf("%s: got %v, want ErrUnavailable", name, err)
			}
		}
	})
}

// If a sentinel's nil reply comes after the dial's time-out, go-redis returns it bare.
func TestBareNilOfASentinelIsAnOutage(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.StartSentinels(t, f, 0, 1).DeclareNew()
		for name, setUp := range sentinelSetUps {
			c := s.AskingClient(t, redistest.Watched)
			answerLate := redistest.FailDials(c, goredis.Nil)
			b := setUp(t, c)
			held, err := b.Acquire(t.Context(), newLease(name, time.Minute/2))
			if err != nil {
				t.Fatal(err)
			}
			answerLate()
			calls := callsOn(t.Context(), b, held)
			for _, verb := range []string{"acquire", "inspect"} {
				if err := calls[verb](); !errors.Is(err, backend.ErrUnavailable) || backend.IsDefinite(err) {
					t.Errorf("%s: %s: got %v, want ErrUnavailable", name, verb, err)
				}
			}
		}
	})
}

func TestWrongNameOfAPrimaryIsAPermanentError(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.StartSentinels(t, f, 0, 1).DeclareNew()
		wantAdvice := func(name string, err error) {
			if err == nil || errors.Is(err, backend.ErrUnavailable) || backend.IsDefinite(err) || !strings.Contains(err.Error(), "MasterName") {
				t.Errorf("%s: got %v, want a permanent error that names MasterName", name, err)
			}
		}
		for name, setUp := range sentinelSetUps {
			_, err := setUp(t, s.AskingClient(t, "mistyped")).Acquire(t.Context(), newLease("k", time.Second))
			wantAdvice(name, err)
		}
		q := newOneNodeQuorum(t, s.AskingClient(t, "mistyped"))
		_, err := q.Acquire(t.Context(), newLease("k", time.Second))
		wantAdvice("quorum", err)
		tokens, _ := redis.NewTokens(s.AskingClient(t, "mistyped"))
		_, err = tokens.Next(t.Context(), "k", 0)
		wantAdvice("tokens", err)
	})
}

// A read that a former primary has answered is sent again. If the sentinels then know no primary,
// the former primary's answer must not stand.
func TestAnswerOfAFormerPrimaryDoesNotOutlastTheSentinels(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.StartSentinels(t, f, 0, 1).DeclareNew()
		demote(t, s.Primary.Look())
		c := s.AskingClient(t, redistest.Watched)
		c.AddHook(pipelineHook(func(ctx context.Context, cmds []goredis.Cmder, next goredis.ProcessPipelineHook) error {
			err := next(ctx, cmds)
			if goredis.IsReadOnlyError(err) {
				s.Sentinels[0].Look().Do(ctx, "sentinel", "remove", redistest.Watched)
			}
			return err
		}))
		seen, err := newQuietBackend(t, c, redis.Options{Plain: true}).Inspect(t.Context(), "k")
		if !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %+v and %v, want ErrUnavailable", seen, err)
		}
	})
}

func TestOpenWaitsOnlyForAReadOnlyReplicaThatSentinelsName(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.StartSentinels(t, f, 0, 1).DeclareNew()
		demote(t, s.Primary.Look())
		for _, c := range []struct {
			name, url, readOnly, policy string
			quarantine, quorum          bool
			refusal                     string // empty if Open only warns
		}{
			{name: "read-only", url: s.URL(), readOnly: "yes", policy: "noeviction"},
			{name: "with a quarantine", url: s.URL(), readOnly: "yes", policy: "noeviction", quarantine: true},
			{name: "in a quorum", url: s.URL(), readOnly: "yes", policy: "noeviction", quorum: true},
			{name: "evicts", url: s.URL(), readOnly: "yes", policy: "allkeys-lru"},
			{name: "evicts with a quarantine", url: s.URL(), readOnly: "yes", policy: "allkeys-lru", quarantine: true, refusal: "may evict"},
			{name: "evicts in a quorum", url: s.URL(), readOnly: "yes", policy: "allkeys-lru", quorum: true, refusal: "may evict"},
			{name: "writable", url: s.URL(), readOnly: "no", policy: "noeviction", refusal: "is a replica"},
			{name: "writable and evicts", url: s.URL(), readOnly: "no", policy: "allkeys-lru", refusal: "is a replica"},
			{name: "by its address", url: "redis://" + s.Primary.Addr, readOnly: "yes", policy: "allkeys-lru", refusal: "is a replica"},
		} {
			mustRun(t, s.Primary, "config", "set", "replica-read-only", c.readOnly, "maxmemory", "100mb", "maxmemory-policy", c.policy)
			urls := []string{c.url}
			if c.quorum {
				urls = append(urls, "redis://"+redistest.Unused(t))
			}
			var log logBuffer
			b, err := openForSlowMachine(t, &redis.Options{Quarantine: c.quarantine, Logger: slog.New(slog.NewTextHandler(&log, nil))}, urls...)
			if c.refusal != "" {
				if err == nil || !strings.Contains(err.Error(), c.refusal) {
					t.Errorf("%s: got %v, want %q", c.name, err, c.refusal)
				}
				continue
			}
			if err != nil || !strings.Contains(log.String(), "read-only replica") {
				t.Fatalf("%s: got %v and the log %q, want only a warning", c.name, err, log.String())
			}
			if _, err := b.Acquire(t.Context(), newLease("k", time.Second)); !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("%s: acquire: got %v, want ErrUnavailable", c.name, err)
			}
		}

		mustRun(t, s.Primary, "config", "set", "replica-read-only", "yes")
		q := newOneNodeQuorum(t, s.AskingClient(t, redistest.Watched))
		// A program's own client may have ReplicaOnly, against which waiting does not help.
		if _, err := q.Acquire(t.Context(), newLease("k", time.Second)); err == nil || errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("a program's own client in a quorum: got %v, want a permanent error", err)
		}
	})
}
