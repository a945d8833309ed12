package redis_test

import (
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/effort"
	"github.com/distmutex/distmutex/internal/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// shardingProxy is a hook that sends a command to the server of its first key, whatever its other
// keys are.
type shardingProxy struct {
	servers  []*goredis.Client
	keyless  bool // it accepts a script without keys
	byPrefix bool // the first server has all keys that begin with "distmutex:"
}

type proxyError string

func (e proxyError) Error() string { return string(e) }
func (proxyError) RedisError()     {}

func (p shardingProxy) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (p shardingProxy) ProcessHook(goredis.ProcessHook) goredis.ProcessHook { return p.forward }

func (p shardingProxy) ProcessPipelineHook(goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) (err error) {
		for _, cmd := range cmds {
			err = errors.Join(err, p.forward(ctx, cmd))
		}
		return err
	}
}

func (p shardingProxy) forward(ctx context.Context, cmd goredis.Cmder) error {
	switch args := cmd.Args(); {
	case cmd.Name() == "set":
		return p.serverOf(args[1].(string)).Process(ctx, cmd)
	case !strings.HasPrefix(cmd.Name(), "eval"):
		cmd.SetErr(proxyError("unsupported command '" + cmd.Name() + "'"))
	case len(args) > 3:
		return p.serverOf(args[3].(string)).Process(ctx, cmd)
	case p.keyless:
		return p.servers[0].Process(ctx, cmd)
	default:
		cmd.SetErr(proxyError("wrong number of arguments for '" + cmd.Name() + "' command"))
	}
	return cmd.Err()
}

func (p shardingProxy) serverOf(key string) *goredis.Client {
	if p.byPrefix && strings.HasPrefix(key, "distmutex:") {
		return p.servers[0]
	}
	if _, rest, ok := strings.Cut(key, "{"); ok {
		key, _, _ = strings.Cut(rest, "}")
	}
	return p.servers[crc32.ChecksumIEEE([]byte(key))%uint32(len(p.servers))]
}

// taggedLeases returns attempts at n keys with different hash tags.
func taggedLeases(prefix string, n int) []backend.Lease {
	wants := longLeases(prefix, n)
	for i := range wants {
		wants[i].Key = "{" + wants[i].Key + "}"
	}
	return wants
}

// A script for many locks would store them all on one server, where other clients don't look.
func TestLocksExcludeBehindAShardingProxy(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		servers := redistest.Start(t, f, 2)
		for name, proxy := range map[string]shardingProxy{"accepts scripts without keys": {keyless: true}, "routes by prefix": {byPrefix: true}} {
			proxy.servers = []*goredis.Client{servers[0].Client(), servers[1].Client()}
			connect := func() *redis.Backend {
				c := servers[0].Client()
				c.AddHook(proxy)
				return silent(t, c, redis.Options{MaxTTL: time.Hour})
			}
			wantHeld := func(t *testing.T, wants []backend.Lease) {
				other, twice := connect(), 0
				for _, want := range wants {
					if _, err := other.Acquire(t.Context(), lease(want.Key, want.TTL)); !errors.Is(err, backend.ErrHeld) {
						twice++
					}
				}
				if twice > 0 {
					t.Errorf("%d of %d held locks were not refused to another client", twice, len(wants))
				}
			}

			t.Run(name+"/All", func(t *testing.T) {
				s, err := mutex.NewSession(connect(), &mutex.Options{TTL: time.Hour})
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close(context.Background())
				wants := taggedLeases(t.Name(), 20)
				var keys []string
				for _, want := range wants {
					keys = append(keys, want.Key)
				}
				if _, err := s.All(keys...).Hold(t.Context()); err != nil {
					t.Fatal(err)
				}
				wantHeld(t, wants)
			})
			t.Run(name+"/goroutines", func(t *testing.T) {
				b, wants := connect(), taggedLeases(t.Name(), 41)
				b.AlwaysBusy()
				mustAcquire(t, b, wants[40])
				eventually(t, "the address is checked", b.ShardsChecked)
				var calls sync.WaitGroup
				for _, want := range wants[:40] {
					calls.Go(func() {
						if _, err := b.Acquire(t.Context(), want); err != nil {
							t.Error(err)
						}
					})
				}
				calls.Wait()
				wantHeld(t, wants)
			})
		}
	})
}

// The check for a proxy leaves no keys, and a server that is full for a while still gets batches.
func TestOneServerGetsBatches(t *testing.T) {
	onReal(t, func(t *testing.T, s *redistest.Server) {
		b, admin, ctx := newBackend(t, s.Client()), s.Client(), t.Context()
		admin.ConfigSet(ctx, "maxmemory", "1")
		if err := acquireBatch(t, b, leases("k", 2))[0].Err; !errors.Is(err, backend.ErrFull) {
			t.Errorf("got %v, want ErrFull", err)
		}
		admin.ConfigSet(ctx, "maxmemory", "0")
		mustAcquireBatch(t, b, leases("k", 2))
		if left := admin.Keys(ctx, "distmutex:1:sample*").Val(); !b.ShardsChecked() || !backend.Resolve(b).CanBatch() || len(left) > 0 {
			t.Errorf("checked: %t, batches: %t, keys left: %q", b.ShardsChecked(), backend.Resolve(b).CanBatch(), left)
		}
	})
}

// The samples of the check are named after a key. One that is not valid may be huge, or outside the
// user's patterns.
func TestInvalidLeaseIsNoSample(t *testing.T) {
	onReal(t, func(t *testing.T, s *redistest.Server) {
		as := user(t, []*redistest.Server{s}, slices.Concat(scriptRights, lineRights, []string{"~app:*", "~distmutex:1:*{app:*"})...)
		b, admin := asUser(t, s, nil, as), s.Client()
		wants := leases("app:", 3)
		wants[0].Key = strings.Repeat("x", 2000)

		admin.ConfigResetStat(t.Context())
		if err := acquireBatch(t, b, wants[:1])[0].Err; !errors.As(err, new(*backend.InvalidError)) || scriptsRun(t, admin) > 0 {
			t.Errorf("got %v after %d scripts, want an *InvalidError and none", err, scriptsRun(t, admin))
		}
		results := acquireBatch(t, b, wants)
		if err := errors.Join(results[1].Err, results[2].Err); err != nil || !b.ShardsChecked() || !backend.Resolve(b).CanBatch() {
			t.Errorf("checked: %t, batches: %t, error of the valid leases: %v", b.ShardsChecked(), backend.Resolve(b).CanBatch(), err)
		}
	})
}

func TestForbiddenKeyDoesNotEndBatches(t *testing.T) {
	onReal(t, func(t *testing.T, s *redistest.Server) {
		as := user(t, []*redistest.Server{s}, slices.Concat(scriptRights, lineRights, []string{"~app:*", "~distmutex:1:*{app:*"})...)
		b := asUser(t, s, nil, as)
		if results := acquireBatch(t, b, append(leases("forbidden", 1), leases("app:a", 1)...)); !refusal(results[0].Err) || results[1].Err != nil {
			t.Errorf("got %v and %v, want an error for the first key only", results[0].Err, results[1].Err)
		}
		if mustAcquireBatch(t, b, leases("app:b", 2)); !b.ShardsChecked() || !backend.Resolve(b).CanBatch() {
			t.Errorf("checked: %t, batches: %t", b.ShardsChecked(), backend.Resolve(b).CanBatch())
		}
	})
}

func TestCheckIsRepeatedAtOnceIfTheServerWasDown(t *testing.T) {
	onReal(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		s.Kill()
		if err := acquireBatch(t, b, leases("down", 2))[0].Err; !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		s.Restart()
		eventually(t, "the check has its answer", func() bool {
			acquireBatch(t, b, leases("k", 2))
			return b.ShardsChecked()
		})
	})
}

// oneTagPolicy is a hook that refuses the script that deletes the samples: by itself, or with its
// whole pipeline.
type oneTagPolicy struct {
	limit
	whole   bool
	refused atomic.Int32
}

func (p *oneTagPolicy) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		i := slices.IndexFunc(cmds, func(cmd goredis.Cmder) bool { return cmd.Name() == "eval" && len(cmd.Args()) > 64 })
		if i < 0 {
			return next(ctx, cmds)
		}
		if p.refused.Add(1); p.whole {
			return errDenied
		}
		cmds[i].SetErr(errDenied)
		return next(ctx, slices.Delete(slices.Clone(cmds), i, i+1))
	}
}

func TestCheckThatAHookRefusesIsNotRepeatedAndFailsNoLock(t *testing.T) {
	onReal(t, func(t *testing.T, s *redistest.Server) {
		for _, whole := range []bool{false, true} {
			c, policy := s.Client(), &oneTagPolicy{whole: whole}
			c.AddHook(policy)
			b := newBackend(t, c)
			b.AlwaysBusy()
			var workers sync.WaitGroup
			for _, want := range leases("k", 16) {
				workers.Go(func() {
					for range 20 {
						held, err := b.Acquire(t.Context(), lease(want.Key, want.TTL))
						if err == nil {
							err = b.Release(t.Context(), held)
						}
						if err != nil {
							t.Errorf("whole %t: %v", whole, err)
							return
						}
					}
				})
			}
			workers.Wait()
			eventually(t, "the check is sent", func() bool { return policy.refused.Load() > 0 })
			if got := policy.refused.Load(); got != 1 {
				t.Errorf("whole %t: got %d checks, want 1", whole, got)
			}
		}
	})
}

// Some managed services have one address for all slots, as a cluster of one server has.
func TestOneAddressForManySlots(t *testing.T) {
	effort.Full(t, "clusters, rings and quorums of Redis")
	clusters(t, 1, 0, func(t *testing.T, c *redistest.Cluster) {
		server, ctx := c.Masters[0], t.Context()
		if _, err := newBackend(t, server.Client()).Probe(ctx, []string{"a", "b"}); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("probe: got %v, want ErrUnsupported", err)
		}

		b, admin := newBackend(t, server.Client()), server.Client()
		if _, err := b.AcquireBatch(ctx, leases("first", 10)); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("batch: got %v, want ErrUnsupported", err)
		}

		b = newBackend(t, server.Client())
		b.AlwaysShare() // as if the server had changed since the check
		mustAcquireBatch(t, b, leases("first", 10))
		admin.ConfigResetStat(ctx)
		if _, err := b.AcquireBatch(ctx, leases("second", 10)); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("second batch: got %v, want ErrUnsupported", err)
		}
		var calls sync.WaitGroup
		for _, want := range leases("shared", 100) {
			calls.Go(func() {
				held, err := b.Acquire(ctx, want)
				if err = errors.Join(err, b.Release(ctx, held)); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if got := admin.Info(ctx, "errorstats").Val(); strings.Contains(got, "CROSSSLOT") {
			t.Errorf("the client goes on sending scripts that the server refuses:\n%s", got)
		}
	})
}

// The manual recommends this for a proxy that the client does not recognize.
func TestWrappedClientGetsNoScriptsForMany(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, struct{ goredis.UniversalClient }{s.Client()})
		mustRelease(t, b, mustAcquire(t, b, leases("k", 1)[0]))
		if backend.Resolve(b).CanBatch() {
			t.Error("it offers batches")
		}
	})
}
