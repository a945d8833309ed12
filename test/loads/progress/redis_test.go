package progress

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/progress"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// onRedis runs the real backend, with its client and its scripts, against miniredis.
func onRedis(o redis.Options) storeStarter {
	o.Logger = slog.New(slog.DiscardHandler)
	return func(t *testing.T) progress.Open {
		m := startRedis(t)
		endFirstQuarantine(t, m, o)
		return func(p *progress.Process) (backend.Backend, error) {
			p.HolderChecks = progress.RedisHolderChecks
			return redis.New(redisClient(t, p, m, 0), &o)
		}
	}
}

// endFirstQuarantine takes a lock on a new server, so that no load begins in its quarantine.
func endFirstQuarantine(t *testing.T, m *miniredis.Miniredis, o redis.Options) {
	b, err := redis.New(redisClient(t, progress.NewProcess(0), m, 0), &o)
	if err != nil {
		t.Fatal(err)
	}
	defer shutDown(b)
	s, err := mutex.NewSession(b, nil)
	if err == nil {
		err = errors.Join(s.Mutex("first").Lock(t.Context()), s.Close(t.Context()))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// redisQuorum runs the real quorum backend against three miniredis servers. Each server has restart
// detection, and keeps a queue of waiters. If layer is not nil, it wraps each node.
func redisQuorum(layer backend.Middleware) storeStarter {
	return func(t *testing.T) progress.Open {
		servers := []*miniredis.Miniredis{startRedis(t), startRedis(t), startRedis(t)}
		return func(p *progress.Process) (backend.Backend, error) {
			var clients []goredis.UniversalClient
			for i, m := range servers {
				clients = append(clients, redisClient(t, p, m, i))
			}
			return redis.NewQuorum(clients, &redis.Options{Logger: slog.New(slog.DiscardHandler), Node: layer})
		}
	}
}

func startRedis(t *testing.T) *miniredis.Miniredis {
	m := miniredis.NewMiniRedis()
	t.Cleanup(m.Close)
	first, err := m.Dial() // starts the server, without a port
	if err != nil {
		t.Fatal(err)
	}
	first.Close()

	// Fake the reply to INFO. Without a run_id, a node has no restart detection, and its Acquire
	// ignores the queue. The long uptime avoids the quarantine of a newly started server.
	info := "run_id:" + rand.Text() + "\r\nuptime_in_seconds:86400\r\nrole:master\r\nmaster_replid:1\r\n"
	age := redistest.ExpiryHook(m, time.Now)
	m.Server().SetPreHook(func(c *server.Peer, command string, args ...string) (handled bool) {
		if strings.EqualFold(command, "info") {
			c.WriteBulk(info)
			return true
		}
		return age(c, command, args...)
	})
	return m
}

func redisClient(t *testing.T, p *progress.Process, m *miniredis.Miniredis, node int) *goredis.Client {
	dial, connections := p.RemoteDialer(m.Dial)
	client := goredis.NewClient(&goredis.Options{
		Addr:     nodeAddr(node),
		Dialer:   func(context.Context, string, string) (net.Conn, error) { return dial() },
		PoolSize: connections,

		// Dial only once. go-redis would sleep between retries while it holds a mutex, which would
		// stop virtual time in the synctest bubble.
		DialerRetries:            1,
		DisableIdentity:          true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	t.Cleanup(func() { client.Close() })
	return client
}

// nodeAddr returns an address that names a node, and is never dialled.
func nodeAddr(node int) string { return "127.0.0." + strconv.Itoa(node+1) + ":0" }
