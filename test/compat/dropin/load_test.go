package dropin

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	resp "github.com/alicebob/miniredis/v2/server"
	oldlock "github.com/bsm/redislock"
	oldsync "github.com/go-redsync/redsync/v4"
	oldpool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	pool "github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
)

// With these values, a burst keeps the client's pool busy, but polling can still serve all callers.
const (
	burstCallers     = 100
	burstConnections = 4
	burstRoundTrip   = 10 * time.Millisecond
	burstHold        = 10 * time.Millisecond
)

// The test runs in virtual time, so that the counts don't depend on the machine.
func TestBurstIsNoWorseThanWithTheOriginals(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		refusal      string // the raw reply of the library's scripts if the key is held
		old, changed func(*goredis.Client) runUnderLockFunc
	}{
		"redsync": {
			refusal: ":0\r\n",
			old: func(c *goredis.Client) runUnderLockFunc {
				return redsyncRunner(oldsync.New(oldpool.NewPool(c)).NewMutex("k"))
			},
			changed: func(c *goredis.Client) runUnderLockFunc {
				return redsyncRunner(redsync.New(pool.NewPool(c)).NewMutex("k"))
			},
		},
		"redislock": {
			refusal: "$-1\r\n",
			old: func(c *goredis.Client) runUnderLockFunc {
				return redislockRunner(oldlock.New(c).Obtain, &oldlock.Options{RetryStrategy: oldlock.LimitRetry(randomPause{}, 63)})
			},
			changed: func(c *goredis.Client) runUnderLockFunc {
				return redislockRunner(redislock.New(c).Obtain, &redislock.Options{RetryStrategy: redislock.LimitRetry(randomPause{}, 63)})
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				want := runBurst(t, c.refusal, c.old)
				got := runBurst(t, c.refusal, c.changed)
				t.Logf("the original: %v; ours: %v", want, got)
				if got.failures > want.failures || got.requests > want.requests*5/4 {
					t.Error("want no more failures, and at most a quarter more requests")
				}
			})
		})
	}
}

type burstResult struct{ failures, requests int64 }

func (r burstResult) String() string {
	return fmt.Sprintf("%d failures, %d requests", r.failures, r.requests)
}

// runBurst lets the goroutines of one process ask for one lock at the same moment.
func runBurst(t *testing.T, refusal string, newCaller func(*goredis.Client) runUnderLockFunc) burstResult {
	// Let the subscription and the background requests end.
	defer time.Sleep(time.Minute)
	server := miniredis.NewMiniRedis()
	defer server.Close()
	must(server.Dial()).Close() // starts the server
	refuseWithoutLua(server, refusal)
	var requests, served atomic.Int64
	client := goredis.NewClient(&goredis.Options{
		Addr:     "127.0.0.1:0",
		Protocol: 2,
		PoolSize: burstCallers,
		Dialer:   func(context.Context, string, string) (net.Conn, error) { return server.Dial() },
	})
	defer client.Close()
	client.AddHook(slowLinkHook{make(chan struct{}, burstConnections), &requests})

	var all sync.WaitGroup
	for range burstCallers {
		all.Go(func() {
			err := newCaller(client)(t.Context(), func() {
				served.Add(1)
				time.Sleep(burstHold)
			})
			if err != nil {
				t.Errorf("release: %v", err)
			}
		})
	}
	all.Wait()
	if requests.Load() < 2*burstCallers {
		t.Errorf("only %d requests were counted", requests.Load())
	}
	return burstResult{failures: burstCallers - served.Load(), requests: requests.Load()}
}

// refuseWithoutLua makes server answer each script call with refusal while another caller holds the
// key, without running the script. Otherwise miniredis would start a Lua interpreter for each call,
// which would take most of the test's time.
func refuseWithoutLua(server *miniredis.Miniredis, refusal string) {
	server.Server().SetPreHook(func(peer *resp.Peer, command string, args ...string) bool {
		if command != "EVALSHA" {
			return false
		}
		holder, err := server.Get("k")
		if err != nil || slices.Contains(args, holder) {
			return false
		}
		peer.WriteRaw(refusal)
		return true
	})
}

// slowLinkHook is a go-redis hook that counts and delays the requests for the lock. It also limits
// the number of concurrent requests. The client's connection pool can't enforce that limit here,
// because the pool shares its timers among all synctest bubbles of the process.
type slowLinkHook struct {
	connections chan struct{}
	requests    *atomic.Int64
}

func (slowLinkHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }
func (slowLinkHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

func (l slowLinkHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		if !slices.Contains(cmd.Args(), "k") {
			return next(ctx, cmd)
		}
		select {
		case l.connections <- struct{}{}:
			defer func() { <-l.connections }()
		case <-ctx.Done():
			return ctx.Err()
		}
		l.requests.Add(1)
		err := next(ctx, cmd)
		time.Sleep(burstRoundTrip)
		return err
	}
}
