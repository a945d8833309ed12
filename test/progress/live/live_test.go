// Package live puts some loads of internal/progress on real servers that sync their writes.
package live

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	goredis "github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/internal/effort"
	"github.com/distmutex/distmutex/internal/progress"
	"github.com/distmutex/distmutex/internal/redistest"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

var loads = []string{"deadlines", "reads after a slow hold", "standbys", "dead waiters", "1000 waiters"}

// server is a running store.
type server struct {
	addr string

	// connect returns a client with at most so many connections, unless that is zero.
	connect func(t *testing.T, dial dialer, connections int) (backend.Backend, error)

	// idleAfterDeaths replaces the bound of "dead waiters", unless it is zero.
	idleAfterDeaths float64
}

type dialer func() (net.Conn, error)

func (d dialer) dialContext(context.Context, string, string) (net.Conn, error) { return d() }

func TestRedis(t *testing.T) {
	effort.Long(t, "progress on a real server")
	flavour := redistest.Flavours()[0]
	redistest.NeedsReal(t, flavour)
	addr := redistest.Start(t, flavour, 1, redistest.Durable()...)[0].Addr
	server{addr: addr, connect: func(t *testing.T, dial dialer, connections int) (backend.Backend, error) {
		client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: dial.dialContext, PoolSize: connections})
		t.Cleanup(func() { client.Close() })
		return redis.New(client, &redis.Options{Logger: slog.New(slog.DiscardHandler)})
	}}.check(t)
}

func TestEtcd(t *testing.T) {
	effort.Long(t, "progress on a real server")
	endpoints := etcdtest.Start(t, etcdtest.Options{Members: 1, Fsync: true}).Endpoints()
	server{
		addr: endpoints[0],
		connect: func(t *testing.T, dial dialer, _ int) (backend.Backend, error) {
			link := grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return dial() })
			return etcd.New(etcdtest.Connect(t, clientv3.Config{Endpoints: endpoints, DialOptions: []grpc.DialOption{link}}), nil)
		},
		// The first key in the queue is the holder, so nobody may remove that of a dead waiter before its
		// term ends. Together the dead cost one term, which is half of the run.
		idleAfterDeaths: 0.65,
	}.check(t)
}

func TestPostgreSQL(t *testing.T) {
	effort.Long(t, "progress on a real server")
	pg := sqltest.PostgreSQL(t, "fsync=on")
	server{addr: pg.Addr, connect: func(t *testing.T, dial dialer, _ int) (backend.Backend, error) {
		config, err := pgx.ParseConfig(pg.DSN(pg.Addr))
		if err != nil {
			return nil, err
		}
		config.DialFunc = dial.dialContext
		db := stdlib.OpenDB(*config)
		t.Cleanup(func() { db.Close() })
		db.SetMaxOpenConns(4) // as in the manual
		db.SetMaxIdleConns(4)
		return sqldb.New(db, sqldb.PostgreSQL, nil)
	}}.check(t)
}

func (s server) check(t *testing.T) {
	for _, name := range loads {
		t.Run(name, func(t *testing.T) { s.checkLoad(t, progress.Named(name)) })
	}
}

func (s server) checkLoad(t *testing.T, load progress.Load) {
	stopWatching := s.watchMachine(t)
	got, err := progress.RunInRealTime(t.Context(), load, func(p *progress.Process) (backend.Backend, error) {
		dial, connections := p.RemoteDialer(s.dial)
		return s.open(t, dial, connections), nil
	})
	mean, worst := stopWatching()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%v; a free lock took %v, and at worst %v", got, mean, worst)

	misses := slices.DeleteFunc(load.Judge(got, progress.Ordered|progress.Sharing), func(m progress.Miss) bool {
		return load.Name == "dead waiters" && m.Figure == progress.Idle && m.Got <= s.idleAfterDeaths
	})
	// The bounds are those of a quick store. But only a stall of seconds excuses a lost lock.
	slow := mean > 5*time.Millisecond || worst > 200*time.Millisecond
	stalled := worst > 2*time.Second
	if len(misses) > 0 && (stalled || slow && got.Lost == 0) {
		t.Skipf("not checked: the machine is too slow to judge %v", misses)
	}
	for _, miss := range misses {
		t.Error(miss)
	}
}

func (s server) dial() (net.Conn, error) { return net.Dial("tcp", s.addr) }

// open returns a client that ends with the test, and shares its keys with no other test.
func (s server) open(t *testing.T, dial dialer, connections int) backend.Backend {
	b, err := s.connect(t, dial, connections)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = backend.Close(ctx, b) // it fails in a process that was killed
	})
	return backend.Wrap(b, backend.Prefix(t.Name()))
}

// watchMachine keeps taking a lock that nobody else wants, until stop is called. The time of that depends
// on the CPU and the disk, and on no rule of waiting.
func (s server) watchMachine(t *testing.T) (stop func() (mean, worst time.Duration)) {
	const pause = 50 * time.Millisecond
	session, err := mutex.NewSession(s.open(t, s.dial, 0), nil)
	if err != nil {
		t.Fatal(err)
	}
	cycle := func() error {
		return session.Mutex("free").Do(t.Context(), func(context.Context) error { return nil })
	}
	err = cycle() // connects, and creates what the store needs

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	var total, longest time.Duration
	var cycles int
	go func() {
		defer close(done)
		for began := time.Now(); err == nil && sleep.For(ctx, pause); began = time.Now() {
			err = cycle()
			took := time.Since(began) - pause
			total += took
			longest = max(longest, took)
			cycles++
		}
	}()
	return func() (mean, worst time.Duration) {
		cancel()
		<-done
		if err := cmp.Or(err, session.Close(t.Context())); err != nil {
			t.Error(err)
		}
		return total / time.Duration(max(cycles, 1)), longest
	}
}
