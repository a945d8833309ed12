package redis_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// retiredNodeHook fails every command with ErrClosed while its flag is true. go-redis returns that
// error when it has just closed its client for a node.
type retiredNodeHook struct {
	atomic.Bool
	pipelines sync.RWMutex // read-locked while a pipeline runs
}

// closeBetweenPipelines closes c while none of its pipelines runs. go-redis panics, on a goroutine of
// its own, if a Ring is closed while it routes a pipeline.
func (r *retiredNodeHook) closeBetweenPipelines(c goredis.UniversalClient) {
	if _, isRing := c.(*goredis.Ring); isRing {
		r.pipelines.Lock()
		defer r.pipelines.Unlock()
	}
	c.Close()
}

func (r *retiredNodeHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (r *retiredNodeHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		if !r.Load() || ctx.Err() != nil {
			return next(ctx, cmd)
		}
		cmd.SetErr(goredis.ErrClosed)
		return goredis.ErrClosed
	}
}

func (r *retiredNodeHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		if !r.Load() {
			r.pipelines.RLock()
			defer r.pipelines.RUnlock()
			return next(ctx, cmds)
		}
		for _, cmd := range cmds {
			cmd.SetErr(goredis.ErrClosed)
		}
		return goredis.ErrClosed
	}
}

// wantPromptClose checks that a session closes promptly after its Redis client was closed, with one
// lock held and one caller waiting. The TTLs are an hour, so a Close that waited for them would
// time out.
func wantPromptClose(t *testing.T, b backend.Backend, closeClient func()) {
	t.Helper()
	var reported error
	s, err := mutex.NewSession(b, &mutex.Options{TTL: time.Hour, Report: func(_ string, err error) { reported = err }})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Acquire(t.Context(), newLease("busy", time.Hour)); err != nil {
		t.Fatal(err)
	}
	waited := make(chan error, 1)
	go func() { waited <- s.Mutex("busy").Lock(t.Context()) }()
	err = s.Mutex("held").Do(t.Context(), func(context.Context) error { closeClient(); return nil })
	if err != nil || !errors.Is(reported, backend.ErrClientClosed) {
		t.Errorf("Do = %v, and reported %v; want only a report of a closed client", err, reported)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err = s.Close(ctx)
	if ctx.Err() != nil || !errors.Is(err, backend.ErrClientClosed) || !strings.Contains(err.Error(), `"held"`) {
		t.Errorf("Close = %v; want a closed client and the key, before its context ends", err)
	}
	if err := <-waited; err == nil {
		t.Error("the waiter has got the lock")
	}
}

func TestSessionClosesPromptlyAfterItsClient(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := goredis.NewClient(longTimeoutOptions(s.Addr))
		wantPromptClose(t, newQuietBackend(t, c, redis.Options{MaxTTL: time.Hour}), func() { c.Close() })
	})
}

func TestSessionClosesPromptlyAfterItsBackend(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b, err := openForSlowMachine(t, &redis.Options{MaxTTL: time.Hour}, "redis://"+s.Addr)
		if err != nil {
			t.Fatal(err)
		}
		wantPromptClose(t, b, func() { mustClose(t, b) })
	})
}

func TestSessionClosesPromptlyAfterTheClientsOfAQuorum(t *testing.T) {
	effort.Full(t, "three servers")
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		var clients []goredis.UniversalClient
		for _, s := range redistest.Start(t, f, 3) {
			clients = append(clients, s.Client())
		}
		o := &redis.Options{MaxTTL: time.Hour, Logger: slog.New(slog.DiscardHandler)}
		o.Quorum.NodeTimeout = redistest.Patience
		q, err := redis.NewQuorum(clients, o)
		if err != nil {
			t.Fatal(err)
		}
		defer mustClose(t, q)
		mustDeclareNew(t, q)
		wantPromptClose(t, q, func() {
			for _, c := range clients {
				c.Close()
			}
		})
	})
}

func TestRetiredNodeIsAnOutageAndAClosedClientIsNot(t *testing.T) {
	effort.Full(t, "a cluster and sentinels")
	for name, connect := range map[string]func(*testing.T, redistest.Flavour) goredis.UniversalClient{
		"cluster": func(t *testing.T, f redistest.Flavour) goredis.UniversalClient {
			return goredis.NewClusterClient(longTimeoutClusterOptions(redistest.StartCluster(t, f, 1, 0).DeclareNew().Masters[0].Addr))
		},
		"Ring": func(t *testing.T, f redistest.Flavour) goredis.UniversalClient {
			addrs := map[string]string{"one": redistest.StartNew(t, f).Addr}
			return goredis.NewRing(&goredis.RingOptions{Addrs: addrs, ReadTimeout: redistest.Patience})
		},
		"sentinels": func(t *testing.T, f redistest.Flavour) goredis.UniversalClient {
			addrs := redistest.Addrs(redistest.StartSentinels(t, f, 0, 1).DeclareNew().Sentinels)
			return goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: redistest.Watched, SentinelAddrs: addrs, ReadTimeout: redistest.Patience})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
				redistest.NeedsControl(t, f)
				c := connect(t, f)
				defer c.Close()
				var retired retiredNodeHook
				c.AddHook(&retired)
				b := newQuietBackend(t, c, redis.Options{MaxTTL: time.Hour})

				held := mustAcquire(t, b, newLease("k", time.Hour))
				retired.Store(true)
				if err := b.Release(t.Context(), held); !errors.Is(err, backend.ErrUnavailable) || errors.Is(err, backend.ErrClientClosed) {
					t.Errorf("Release = %v; want an outage", err)
				}
				retired.Store(false)
				mustRelease(t, b, held)

				wantPromptClose(t, b, func() { retired.closeBetweenPipelines(c) })
			})
		})
	}
}

// blockingHook blocks each command until the channel is closed.
type blockingHook chan struct{}

func (blockingHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (s blockingHook) ProcessHook(goredis.ProcessHook) goredis.ProcessHook {
	return func(context.Context, goredis.Cmder) error { <-s; return errors.New("silent") }
}

func (s blockingHook) ProcessPipelineHook(goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(context.Context, []goredis.Cmder) error { <-s; return errors.New("silent") }
}

// Each Close returns when its own context ends, even while another Close is still waiting.
func TestCloseIsBoundByItsOwnContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := goredis.NewClient(new(goredis.Options)), make(blockingHook)
		client.AddHook(server)
		b, err := redis.New(client, nil)
		if err != nil {
			t.Fatal(err)
		}
		call, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_ = b.Release(call, newLease("k", time.Second))
		first := make(chan error)
		go func() { first <- b.Close(context.Background()) }()
		synctest.Wait()
		begun := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _ = b.Close(ctx); time.Since(begun) > time.Second {
			t.Errorf("a second Close returned after %v, want a second at most", time.Since(begun))
		}
		close(server)
		if err := <-first; err != nil {
			t.Error(err)
		}
		client.Close()
	})
}

// killOtherConns makes the server close all connections except the one that c uses.
func killOtherConns(t *testing.T, c goredis.UniversalClient) {
	t.Helper()
	if err := c.Do(t.Context(), "client", "kill", "type", "normal").Err(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(20 * time.Millisecond) // let the clients notice that their connections are closed
}

// A busy client's connections may be closed between calls: by the server, by a sentinel that ends a
// failover, or by a proxy that reloads. The next calls must still succeed.
func TestCallsSucceedAfterIdleConnectionsAreClosed(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		b := openWithLongTimeout(t, s.Addr)
		warmUp(t, b)
		for _, callers := range []int{1, 20} {
			for range 10 {
				var all sync.WaitGroup
				for i := range callers {
					all.Go(func() {
						for range 5 {
							want := newLease(string(rune('a'+i)), 20*time.Second)
							if _, err := b.Acquire(t.Context(), want); err != nil {
								t.Errorf("%d callers: acquire: %v", callers, err)
							}
							if err := b.Release(t.Context(), want); err != nil {
								t.Errorf("%d callers: release: %v", callers, err)
							}
						}
					})
				}
				all.Wait()
				killOtherConns(t, s.Client())
			}
		}
	})
}
