// Package live puts some loads of internal/testing/progress on real servers that sync their writes.
package live

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/progress"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

var loadNames = []string{"deadlines", "reads after a slow hold", "standbys", "dead waiters", "1000 waiters"}

// slowMachineThreshold is the time for an uncontended lock and unlock above which the machine
// counts as too slow for timing checks.
const slowMachineThreshold = 10 * time.Millisecond

// stallThreshold is the time for a single such cycle above which the machine counts as stalled.
const stallThreshold = 2 * time.Second

// server is a running store.
type server struct {
	addr    string
	connect func(t *testing.T, way route) (backend.Backend, error)

	// maxIdleShareWithDeadWaiters replaces the bound on the lock's idle time in the load "dead
	// waiters", unless it is zero.
	maxIdleShareWithDeadWaiters float64

	// maxWaiterRequests, if set, raises the limit on the requests that a waiter may send while it
	// waits for a long-held lock.
	maxWaiterRequests float64
}

// route describes how a client connects to the server.
type route struct {
	dial           func() (net.Conn, error)
	maxConnections int               // zero means no limit
	process        *progress.Process // nil if the client is not measured
}

func (r route) dialContext(context.Context, string, string) (net.Conn, error) { return r.dial() }

// messageCounter counts what a gRPC client sends, without the pings and other frames of HTTP/2.
type messageCounter func()

func (count messageCounter) HandleRPC(_ context.Context, event stats.RPCStats) {
	if _, ok := event.(*stats.OutPayload); ok {
		count()
	}
}

func (messageCounter) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (messageCounter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (messageCounter) HandleConn(context.Context, stats.ConnStats)                       {}

func TestRedis(t *testing.T) {
	effort.Long(t, "progress on a real server")
	logging.Disable() // go-redis logs each dial of a killed process
	flavour := redistest.Flavours()[0]
	redistest.NeedsReal(t, flavour)
	addr := redistest.StartNew(t, flavour, redistest.Durable()...).Addr
	server{addr: addr, connect: func(t *testing.T, way route) (backend.Backend, error) {
		client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: way.dialContext, PoolSize: way.maxConnections})
		t.Cleanup(func() { client.Close() })
		if way.process != nil {
			way.process.HolderChecks = progress.RedisHolderChecks
		}
		return redis.New(client, &redis.Options{Logger: slog.New(slog.DiscardHandler)})
	}}.checkAllLoads(t)
}

func TestEtcd(t *testing.T) {
	effort.Long(t, "progress on a real server")
	endpoints := etcdtest.Start(t, etcdtest.Options{Members: 1, Fsync: true}).Endpoints()
	s := server{
		addr: endpoints[0],
		connect: func(t *testing.T, way route) (backend.Backend, error) {
			options := []grpc.DialOption{
				grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return way.dial() }),
			}
			if way.process != nil {
				options = append(options, grpc.WithStatsHandler(messageCounter(way.process.CountRequests())))
			}
			return etcd.New(etcdtest.Connect(t, clientv3.Config{Endpoints: endpoints, DialOptions: options}), nil)
		},
		// Allow much idle time: the dead waiters together block the lock for one TTL, which is half
		// of the run. On etcd, the first key in the queue holds the lock, so nobody may remove a
		// dead waiter's key before its TTL expires.
		maxIdleShareWithDeadWaiters: 0.65,
		// Allow waiters more requests than usual. The waiters at the front of the queue renew and
		// read their queue entries once a second, so that taking over the lock needs no further
		// request.
		maxWaiterRequests: 2.5,
	}
	s.checkAllLoads(t)

	// Set MaxInFlight, since on a busy machine the two processes of this load could otherwise
	// overload etcd together.
	t.Run("1000 waiters with MaxInFlight", func(t *testing.T) {
		perSecond := s.requestsPerSecond(t)
		load := progress.Named("1000 waiters")
		load.MaxInFlight = map[int]int{
			0: progress.MaxInFlight(perSecond, 2, 10*time.Second, 1000),
			1: progress.MaxInFlight(perSecond, 2, 10*time.Second, 10),
		}
		t.Logf("etcd serves %d requests a second, so MaxInFlight is %v", perSecond, load.MaxInFlight)
		s.checkLoad(t, load)
	})
}

// requestsPerSecond measures the server's capacity as doc/guarantees.md describes: many goroutines lock
// and unlock free keys, and a cycle counts as two requests. Measuring plain writes instead would
// overstate etcd's capacity several times.
func (s server) requestsPerSecond(t *testing.T) int {
	const callers, cycles = 64, 25
	session, err := mutex.NewSession(s.open(t, route{dial: s.dial}), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(t.Context())
	began := time.Now()
	var running sync.WaitGroup
	var errs [callers]error
	var longest [callers]time.Duration
	for i := range callers {
		m := session.Mutex("capacity" + strconv.Itoa(i))
		running.Go(func() {
			for range cycles {
				sent := time.Now()
				errs[i] = m.Do(t.Context(), func(context.Context) error { return nil })
				longest[i] = max(longest[i], time.Since(sent))
				if errs[i] != nil {
					return
				}
			}
		})
	}
	running.Wait()
	stopAtErrors(t, slices.Max(longest[:]), errs[:]...)
	return int(2 * callers * cycles / time.Since(began).Seconds())
}

func TestPostgreSQL(t *testing.T) {
	effort.Long(t, "progress on a real server")
	pg := sqltest.PostgreSQL(t, "fsync=on")
	server{addr: pg.Addr, connect: func(t *testing.T, way route) (backend.Backend, error) {
		config, err := pgx.ParseConfig(pg.DSN(pg.Addr))
		if err != nil {
			return nil, err
		}
		config.DialFunc = way.dialContext
		// pgx pings a connection that was idle for a second. Those pings must not count as the
		// backend's requests.
		noPings := stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return false })
		db := stdlib.OpenDB(*config, noPings)
		t.Cleanup(func() { db.Close() })
		db.SetMaxOpenConns(4) // the manual uses this size
		db.SetMaxIdleConns(4)
		return sqldb.New(db, sqldb.PostgreSQL, nil)
	}}.checkAllLoads(t)
}

func (s server) checkAllLoads(t *testing.T) {
	for _, name := range loadNames {
		t.Run(name, func(t *testing.T) { s.checkLoad(t, progress.Named(name)) })
	}
}

func (s server) checkLoad(t *testing.T, load progress.Load) {
	stopWatching := s.monitorMachineSpeed(t)
	got, err := progress.RunInRealTime(t.Context(), load, func(p *progress.Process) (backend.Backend, error) {
		dial, connections := p.RemoteDialer(s.dial)
		return s.open(t, route{dial, connections, p}), nil
	})
	mean, worst, monitorErr := stopWatching()
	stopAtErrors(t, worst, err, monitorErr)
	t.Logf("%v; a free lock took %v, and at worst %v", got, mean, worst)

	for _, miss := range load.Judge(got, progress.Ordered|progress.Sharing) {
		// Excuse a missed bound on Idle or Share if the machine is slow, since calls then miss
		// their deadlines. Excuse the other metrics only if the machine has stalled for seconds.
		timed := miss.Figure == progress.Idle || miss.Figure == progress.Share
		slow := mean > slowMachineThreshold || worst > 200*time.Millisecond
		switch {
		case miss.Figure == progress.Idle && miss.Got <= s.idleBound(load, miss.Bound, min(mean, slowMachineThreshold)):
		case miss.Figure == progress.Requests && miss.Got <= s.maxWaiterRequests:
		case timed && slow, worst > stallThreshold:
			defer t.Skipf("not checked: the machine is too slow to judge %v", miss)
		default:
			t.Error(miss)
		}
	}
}

// stopAtErrors ends the test if a call has failed. On a stalled machine, a call that got no answer in
// time leaves the load unchecked. Any other error, such as two holders, fails it on every machine.
func stopAtErrors(t *testing.T, worstCycle time.Duration, errs ...error) {
	t.Helper()
	for _, err := range errs {
		typed, ok := errors.AsType[backend.TypedError](err)
		tooSlow := errors.Is(err, backend.ErrUnavailable) || ok && typed.ErrorType() == "late"
		if err != nil && (!tooSlow || worstCycle <= stallThreshold) {
			t.Fatal(err)
		}
	}
	if err := cmp.Or(errs...); err != nil {
		t.Skipf("not checked: the machine is so slow that a free lock took %v: %v", worstCycle, err)
	}
}

// idleBound returns the largest fraction of time for which the lock may be idle on a real server.
// The parameter model is that limit for simulated requests of 1 ms. idleBound raises the limit
// according to cycle, the measured time of an uncontended lock and unlock.
func (s server) idleBound(load progress.Load, model float64, cycle time.Duration) float64 {
	if load.Name == "dead waiters" {
		return cmp.Or(s.maxIdleShareWithDeadWaiters, model)
	}
	const hold = 50 * time.Millisecond
	// Passing the lock to a waiter takes up to six requests, three times as many as a lock and
	// unlock. The timers of the simulated link add up to 2 ms to each request.
	slower := 3*cycle + 12*time.Millisecond
	turn := hold.Seconds()/(1-model) + slower.Seconds()
	return 1 - hold.Seconds()/turn
}

func (s server) dial() (net.Conn, error) { return net.Dial("tcp", s.addr) }

// open returns a client that ends with the test, and shares its keys with no other test.
func (s server) open(t *testing.T, way route) backend.Backend {
	b, err := s.connect(t, way)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = backend.Close(ctx, b) // Close fails in a process that was killed
	})
	return backend.Wrap(b, backend.Prefix(t.Name()))
}

// monitorMachineSpeed measures how fast the CPU and the disk are, by locking and unlocking an
// uncontended key in a loop. Calling stop ends the loop, and returns the mean and the worst time,
// and the first error.
func (s server) monitorMachineSpeed(t *testing.T) (stop func() (mean, worst time.Duration, err error)) {
	const pause = 50 * time.Millisecond
	session, err := mutex.NewSession(s.open(t, route{dial: s.dial}), nil)
	if err != nil {
		t.Fatal(err)
	}
	cycle := func() error {
		return session.Mutex("free").Do(t.Context(), func(context.Context) error { return nil })
	}
	began := time.Now()
	err = cycle() // connects, and creates what the store needs
	stopAtErrors(t, time.Since(began), err)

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
	return func() (mean, worst time.Duration, _ error) {
		cancel()
		<-done
		return total / time.Duration(max(cycles, 1)), longest, cmp.Or(err, session.Close(t.Context()))
	}
}
