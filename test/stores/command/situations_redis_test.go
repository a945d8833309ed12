//go:build unix

package command

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
)

var bothRedis = []string{"Redis", "Quorum"}

var redisCells = []cell{
	{credentialsChange, bothRedis, "a token expires", testRedisTokenExpires},
	{silentConnections, []string{"Redis"}, "of a cluster", testRedisClusterGoesSilent},
	{wakingForbidden, bothRedis, "no channels", testRedisWithoutChannels},
	{formerPrimary, []string{"Redis"}, "switchover", testRedisSwitchover},
}

// redisSite starts n servers, on which the user app has all rights.
func redisSite(t *testing.T, n int) *site {
	urls := startRedis(t, n)
	var addrs []string
	for i, url := range urls {
		addr := strings.TrimPrefix(url, "redis://")
		addrs, urls[i] = append(addrs, addr), "redis://app@"+addr
		redisDo(t, addr, "ACL", "SETUSER", "app", "on", ">"+password, "~*", "&*", "+@all")
	}
	s := &site{url: strings.Join(urls, " "), env: []string{"DMUTEX_PASSWORD=" + password}, redis: addrs, connections: n * 24}
	s.open = func(t *testing.T, c client) backend.Backend {
		return openRedis(t, addrs, c, func(o *goredis.Options) { o.Username, o.Password = "app", passwordOf(c) })
	}
	if q, ok := s.connect(t, client{}).(*redis.Quorum); ok {
		must(t, q.DeclareNew(t.Context()))
	}
	return s
}

// redisDo sends a command as the default user.
func redisDo(t *testing.T, addr string, args ...any) {
	t.Helper()
	admin := goredis.NewClient(&goredis.Options{Addr: addr, DialTimeout: patience, ReadTimeout: patience})
	defer admin.Close()
	must(t, admin.Do(t.Context(), args...).Err())
}

func openRedis(t *testing.T, addrs []string, c client, login func(*goredis.Options)) backend.Backend {
	t.Helper()
	var clients []goredis.UniversalClient
	for _, addr := range addrs {
		o := &goredis.Options{Addr: addr, Dialer: c.wire.DialContext, DialTimeout: c.timeout, ReadTimeout: c.timeout, MaxRetries: -1, DialerRetries: 1}
		login(o)
		conn := goredis.NewClient(o)
		t.Cleanup(func() { conn.Close() })
		clients = append(clients, conn)
	}
	o := &redis.Options{MaxTTL: longTerm, Logger: slog.New(slog.DiscardHandler), Quorum: quorum.Options{NodeTimeout: c.timeout}}
	var b redis.Closer
	var err error
	if len(clients) == 1 {
		b, err = redis.New(clients[0], o)
	} else {
		b, err = redis.NewQuorum(clients, o)
	}
	must(t, err)
	closeAtEnd(t, b)
	return b
}

// The server ends the connections, and for a while the provider fails, and then has only the old token.
func testRedisTokenExpires(t *testing.T, s *site) {
	for _, addr := range s.redis {
		redisDo(t, addr, "ACL", "SETUSER", "token", "on", ">old", "~*", "&*", "+@all")
	}
	var expired atomic.Bool
	var fetches atomic.Int64
	lapse := int64(6 * len(s.redis))
	standby := openRedis(t, s.redis, client{wire: new(wire), timeout: patience}, func(o *goredis.Options) {
		o.CredentialsProviderContext = func(context.Context) (string, string, error) {
			switch {
			case !expired.Load():
			case fetches.Add(1) > lapse:
				return "token", "new", nil
			case fetches.Load() <= lapse/2:
				return "", "", errors.New("no token now")
			}
			return "token", "old", nil
		}
	})
	leadsAfter(t, s.connect(t, client{}), standby, "token-expires", func(ended func() bool) {
		expired.Store(true)
		for _, addr := range s.redis {
			redisDo(t, addr, "ACL", "SETUSER", "token", "<old", ">new")
			redisDo(t, addr, "CLIENT", "KILL", "USER", "token")
		}
		await(t, "new token", func() bool { return fetches.Load() > lapse || ended() })
	})
}

// On a cluster a request that fails in a shared pipeline is repeated on the node's main pool, which may be large.
func testRedisClusterGoesSilent(t *testing.T, s *site) {
	const idle = 40
	w, ctx := new(wire), t.Context()
	cluster := goredis.NewClusterClient(&goredis.ClusterOptions{
		Dialer: w.DialContext, PoolSize: 2 * idle, ReadTimeout: 3 * time.Second, MaxRedirects: -1,
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
			return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: s.redis[0]}}}}, nil
		},
	})
	t.Cleanup(func() { cluster.Close() })
	b, err := redis.New(cluster, &redis.Options{MaxTTL: longTerm, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	closeAtEnd(t, b)
	held := backend.Lease{Key: "silent-cluster", Owner: rand.Text(), TTL: longTerm}
	must(t, untilAnswered(t, func() error {
		got, err := b.Acquire(ctx, held)
		held.Token = got.Token
		return err
	}))
	each(t, idle, func(int) error { cluster.BLPop(ctx, time.Second, "nothing"); return nil })
	w.silence()
	for wasted := 0; ; {
		before := w.dropped.Load()
		err := b.Renew(ctx, held)
		if err == nil {
			return
		}
		if w.dropped.Load() > before {
			wasted++
		}
		if wasted > 1 || !errors.Is(err, backend.ErrUnavailable) {
			t.Fatalf("got %v after %d renewals on silent connections, want one such at most", err, wasted)
		}
	}
}

func testRedisWithoutChannels(t *testing.T, s *site) {
	for _, addr := range s.redis {
		redisDo(t, addr, "ACL", "SETUSER", "deaf", "on", ">deaf", "~*", "resetchannels", "+@all")
	}
	open := func() backend.Backend {
		return openRedis(t, s.redis, client{wire: new(wire), timeout: patience}, func(o *goredis.Options) { o.Username, o.Password = "deaf", "deaf" })
	}
	getsByPolling(t, open(), open(), "no-channels")
}

// The name of the server leads to the new primary, and the former one keeps its connections.
func testRedisSwitchover(t *testing.T, _ *site) {
	urls := startRedis(t, 2)
	former, next := strings.TrimPrefix(urls[0], "redis://"), strings.TrimPrefix(urls[1], "redis://")
	var name atomic.Pointer[string]
	name.Store(&former)
	b := openRedis(t, []string{former}, client{wire: new(wire), timeout: patience}, func(o *goredis.Options) {
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, *name.Load())
		}
	})
	acquire := func(i int) error {
		_, err := b.Acquire(t.Context(), backend.Lease{Key: fmt.Sprint(i), Owner: rand.Text(), TTL: longTerm})
		return err
	}
	each(t, 64, acquire) // this fills the pool
	host, port, _ := net.SplitHostPort(next)
	redisDo(t, former, "REPLICAOF", host, port)
	name.Store(&next)
	must(t, untilAnswered(t, func() error {
		err := acquire(64)
		if err != nil && !strings.Contains(err.Error(), "LOADING") { // which passes, on any connection
			t.Errorf("the first try after the switchover failed: %v", err)
		}
		return err
	}))
}
