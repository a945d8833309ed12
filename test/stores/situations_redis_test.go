//go:build unix

package stores

import (
	"log/slog"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
)

var redisCells = []cell{}

// redisSite starts n servers, on which the user app has all rights.
func redisSite(t *testing.T, n int) *site {
	urls := startRedis(t, n)
	var addrs []string
	for i, url := range urls {
		addr := strings.TrimPrefix(url, "redis://")
		addrs, urls[i] = append(addrs, addr), "redis://app@"+addr
		redisDo(t, addr, "ACL", "SETUSER", "app", "on", ">"+password, "~*", "&*", "+@all")
	}
	s := &site{url: strings.Join(urls, " "), env: []string{"DMUTEX_PASSWORD=" + password}, redis: addrs, connections: n * 12}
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
