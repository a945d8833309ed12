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

var onRedisAndQuorum = []string{"Redis", "Quorum"}

var redisTests = []storeTest{
	{credentialsChange, onRedisAndQuorum, "a token expires", testRedisAuthTokenExpires},
	{silentConnections, []string{"Redis"}, "of a cluster", testRedisClusterGoesSilent},
	{notificationsForbidden, onRedisAndQuorum, "no channels", testRedisWithoutChannels},
	{formerPrimary, []string{"Redis"}, "switchover", testRedisSwitchover},
	{holdAfterAWait, []string{"Redis"}, "other kinds", testHoldAfterAWaitOnOtherKindsOfRedis},
}

// deployRedis starts n servers, on which the user app has all rights.
func deployRedis(t *testing.T, n int) *deployment {
	urls := startRedis(t, n)
	var addrs []string
	for i, url := range urls {
		addr := strings.TrimPrefix(url, "redis://")
		addrs, urls[i] = append(addrs, addr), "redis://app@"+addr
		redisDo(t, addr, "ACL", "SETUSER", "app", "on", ">"+testPassword, "~*", "&*", "+@all")
	}
	s := &deployment{url: strings.Join(urls, " "), env: []string{"DMUTEX_PASSWORD=" + testPassword}, redisAddrs: addrs, maxConnections: n * 24}
	s.open = func(t *testing.T, c clientConfig) backend.Backend {
		return openRedis(t, addrs, c, func(o *goredis.Options) { o.Username, o.Password = "app", passwordOf(c) })
	}
	if q, ok := s.connect(t, clientConfig{}).(*redis.Quorum); ok {
		must(t, q.DeclareNew(t.Context()))
	}
	return s
}

// redisDo sends a command as the default user.
func redisDo(t *testing.T, addr string, args ...any) {
	t.Helper()
	admin := goredis.NewClient(&goredis.Options{Addr: addr, DialTimeout: waitLimit, ReadTimeout: waitLimit})
	defer admin.Close()
	must(t, admin.Do(t.Context(), args...).Err())
}

func openRedis(t *testing.T, addrs []string, c clientConfig, login func(*goredis.Options)) backend.Backend {
	t.Helper()
	var clients []goredis.UniversalClient
	for _, addr := range addrs {
		o := &goredis.Options{Addr: addr, Dialer: c.dialer.DialContext, DialTimeout: c.timeout, ReadTimeout: c.timeout, MaxRetries: -1, DialerRetries: 1}
		login(o)
		conn := goredis.NewClient(o)
		t.Cleanup(func() { conn.Close() })
		clients = append(clients, conn)
	}
	o := &redis.Options{MaxTTL: longTTL, Logger: slog.New(slog.DiscardHandler), Quorum: quorum.Options{NodeTimeout: c.timeout}}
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

// The server closes the connections. The credentials provider first fails, then returns the expired
// token, and only later a new one. A standby must keep waiting, and become the leader afterwards.
func testRedisAuthTokenExpires(t *testing.T, s *deployment) {
	for _, addr := range s.redisAddrs {
		redisDo(t, addr, "ACL", "SETUSER", "token", "on", ">old", "~*", "&*", "+@all")
	}
	var expired atomic.Bool
	var fetches atomic.Int64
	lapse := int64(6 * len(s.redisAddrs))
	standby := openRedis(t, s.redisAddrs, clientConfig{dialer: new(faultDialer), timeout: waitLimit}, func(o *goredis.Options) {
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
	wantStandbyLeadsAfter(t, s.connect(t, clientConfig{}), standby, "token-expires", func(ended func() bool) {
		expired.Store(true)
		for _, addr := range s.redisAddrs {
			redisDo(t, addr, "ACL", "SETUSER", "token", "<old", ">new")
			redisDo(t, addr, "CLIENT", "KILL", "USER", "token")
		}
		waitFor(t, "new token", func() bool { return fetches.Load() > lapse || ended() })
	})
}

// On a cluster, a request that fails in a shared pipeline is retried on the node's main pool, which
// may have many dead connections. Even so, at most one renewal may fail.
func testRedisClusterGoesSilent(t *testing.T, s *deployment) {
	const idle = 40
	w, ctx := new(faultDialer), t.Context()
	cluster := goredis.NewClusterClient(&goredis.ClusterOptions{
		Dialer: w.DialContext, PoolSize: 2 * idle, ReadTimeout: 3 * time.Second, MaxRedirects: -1,
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
			return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: s.redisAddrs[0]}}}}, nil
		},
	})
	t.Cleanup(func() { cluster.Close() })
	b, err := redis.New(cluster, &redis.Options{MaxTTL: longTTL, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	closeAtEnd(t, b)
	held := backend.Lease{Key: "silent-cluster", Owner: rand.Text(), TTL: longTTL}
	must(t, retryWhileUnavailable(t, func() error {
		got, err := b.Acquire(ctx, held)
		held.Token = got.Token
		return err
	}))
	mustRunConcurrently(t, idle, func(int) error { cluster.BLPop(ctx, time.Second, "nothing"); return nil })
	w.silence()
	for wasted := 0; ; {
		before := w.droppedWrites.Load()
		err := b.Renew(ctx, held)
		if err == nil {
			return
		}
		if w.droppedWrites.Load() > before {
			wasted++
		}
		if wasted > 1 || !errors.Is(err, backend.ErrUnavailable) {
			t.Fatalf("got %v after %d renewals on silent connections, want one such at most", err, wasted)
		}
	}
}

func testRedisWithoutChannels(t *testing.T, s *deployment) {
	for _, addr := range s.redisAddrs {
		redisDo(t, addr, "ACL", "SETUSER", "deaf", "on", ">deaf", "~*", "resetchannels", "+@all")
	}
	open := func() backend.Backend {
		return openRedis(t, s.redisAddrs, clientConfig{dialer: new(faultDialer), timeout: waitLimit}, func(o *goredis.Options) { o.Username, o.Password = "deaf", "deaf" })
	}
	wantAcquiredByPolling(t, open(), open(), "no-channels")
}

// After the switchover, the server's name resolves to the new primary, but the connections to the
// former primary stay open. The first Acquire must still reach the new primary, which is in
// quarantine since it has taken over.
func testRedisSwitchover(t *testing.T, _ *deployment) {
	urls := startRedis(t, 2)
	former, next := strings.TrimPrefix(urls[0], "redis://"), strings.TrimPrefix(urls[1], "redis://")
	var name atomic.Pointer[string]
	name.Store(&former)
	b := openRedis(t, []string{former}, clientConfig{dialer: new(faultDialer), timeout: waitLimit}, func(o *goredis.Options) {
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, *name.Load())
		}
	})
	acquire := func(i int) error {
		_, err := b.Acquire(t.Context(), backend.Lease{Key: fmt.Sprint(i), Owner: rand.Text(), TTL: longTTL})
		return err
	}
	mustRunConcurrently(t, 64, acquire) // this fills the pool
	host, port, _ := net.SplitHostPort(next)
	redisDo(t, former, "REPLICAOF", host, port)
	name.Store(&next)
	must(t, retryWhileUnavailable(t, func() error {
		err := acquire(64)
		// Tolerate Redis's LOADING error, since it is temporary and can occur on any connection.
		if err != nil && strings.Contains(err.Error(), "LOADING") {
			return err
		}
		if err == nil || !strings.Contains(err.Error(), "another server has taken over") {
			t.Errorf("the first try after the switchover: got %v, want the new primary's quarantine", err)
		}
		return nil
	}))
}
