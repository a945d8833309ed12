package outage_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	resp "github.com/alicebob/miniredis/v2/server"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

// fault is what is wrong with a server.
type fault string

const (
	refusesConnections fault = "refuses connections"
	isFrozen           fault = "is frozen"
	hasRestarted       fault = "has restarted without its data"
	isOverloaded       fault = "is overloaded by this process"
	refusesPassword    fault = "refuses the password"
)

// faultSwitch holds the current fault of one server. The zero value means healthy.
type faultSwitch struct {
	current atomic.Value

	// headStart shortens the round trip, so that the nodes of a quorum answer in a fixed order.
	headStart time.Duration
}

func (s *faultSwitch) has(f fault) bool { return s.current.Load() == f }

func (s *faultSwitch) roundTrip() time.Duration {
	if s.has(isOverloaded) {
		return 70*time.Millisecond - s.headStart
	}
	return 5*time.Millisecond - s.headStart
}

func connectionRefused(addr net.Addr) error {
	return &net.OpError{Op: "dial", Net: "tcp", Addr: addr, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
}

// storeOpener returns a backend on healthy servers, and a function that injects a fault into those
// servers.
type storeOpener func(*testing.T) (backend.Backend, func(fault))

// withLayers puts the middleware of the README over the backend of open.
func withLayers(open storeOpener) storeOpener {
	return func(t *testing.T) (backend.Backend, func(fault)) {
		b, inject := open(t)
		tel, err := telemetry.New(nil)
		mustSucceed(t, err)
		policy := retry.Limit(retry.FullJitter(20*time.Millisecond, time.Second), 3)
		return backend.Wrap(b, retry.Middleware(policy), tel.Middleware), inject
	}
}

func openRedis(t *testing.T) (backend.Backend, func(fault)) {
	s := startRedis(t, 1)
	b, err := redis.New(s.newClient(), nil)
	mustSucceed(t, err)
	return b, s.inject
}

// openQuorum returns a quorum of three servers, and injects the fault into only two of them. A call
// returns as soon as two servers have failed. If all three had the fault, the two servers that the
// error names would vary from run to run.
func openQuorum(t *testing.T) (backend.Backend, func(fault)) {
	first, second, third := startRedis(t, 1), startRedis(t, 2), startRedis(t, 3)
	b, err := redis.NewQuorum([]goredis.UniversalClient{first.newClient(), second.newClient(), third.newClient()}, nil)
	mustSucceed(t, err)
	return b, func(f fault) {
		first.inject(f)
		second.inject(f)
	}
}

// redisServer is a miniredis without a listener. It runs the real scripts for a real client.
type redisServer struct {
	faultSwitch
	t    *testing.T
	addr *net.TCPAddr

	mu      sync.Mutex
	process *miniredis.Miniredis
	conns   []net.Conn
}

func startRedis(t *testing.T, number byte) *redisServer {
	s := &redisServer{t: t, addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, number), Port: 6379}} // never dialled
	s.headStart = time.Duration(number) * time.Microsecond
	s.startProcess(time.Now().Add(-time.Hour))
	return s
}

func (s *redisServer) startProcess(startedAt time.Time) {
	s.process = miniredis.NewMiniRedis()
	s.t.Cleanup(s.process.Close)
	s.process.ClockTTL(true)
	s.process.RequireAuth("secret")
	first, err := s.process.Dial() // the first Dial starts the server
	mustSucceed(s.t, err)
	first.Close()

	const info = "run_id:%s\r\nuptime_in_seconds:%d\r\nrole:master\r\nmaster_replid:%[1]s\r\nmaster_replid2:0\r\n"
	runID := rand.Text()
	s.process.Server().SetPreHook(func(c *resp.Peer, command string, _ ...string) (served bool) {
		if command == "INFO" {
			c.WriteBulk(fmt.Sprintf(info, runID, int(time.Since(startedAt).Seconds())))
		}
		return command == "INFO"
	})
}

func (s *redisServer) inject(f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current.Store(f)
	switch f {
	case isFrozen, isOverloaded:
		return // keep the connections open
	case hasRestarted:
		s.startProcess(time.Now())
	case refusesPassword:
		s.process.RequireAuth("another secret")
	}
	for _, c := range s.conns {
		c.Close()
	}
}

// newClient returns a client with the settings of redis.Open.
func (s *redisServer) newClient() *goredis.Client {
	c := goredis.NewClient(&goredis.Options{
		Addr:                     s.addr.String(),
		Password:                 "secret",
		Dialer:                   s.dial,
		MaxRetries:               -1,
		DialerRetries:            1,
		ReadTimeout:              2 * time.Second,
		ContextTimeoutEnabled:    true,
		PoolSize:                 20,
		PipelinePoolSize:         -1,
		DisableIdentity:          true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	s.t.Cleanup(func() { c.Close() })
	return c
}

func (s *redisServer) dial(context.Context, string, string) (net.Conn, error) {
	if s.has(refusesConnections) {
		time.Sleep(s.roundTrip())
		return nil, connectionRefused(s.addr)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	conn, err := s.process.Dial()
	if err != nil {
		return nil, err
	}
	s.conns = append(s.conns, conn)
	return &fakeTCPConn{Conn: conn, server: s}, nil
}

// fakeTCPConn makes a connection in memory behave like one over TCP.
type fakeTCPConn struct {
	net.Conn
	server *redisServer

	// delivered is closed when the server has received the most recent Write. It is nil before the
	// first Write.
	delivered chan struct{}
}

// Write returns at once. The server gets the bytes later, and in order.
func (c *fakeTCPConn) Write(b []byte) (int, error) {
	if c.server.has(isFrozen) {
		return len(b), nil
	}
	request := bytes.Clone(b)
	previous, delivered := c.delivered, make(chan struct{})
	c.delivered = delivered
	time.AfterFunc(c.server.roundTrip(), func() {
		defer close(delivered)
		if previous != nil {
			<-previous
		}
		_, _ = c.Conn.Write(request)
	})
	return len(b), nil
}

func (c *fakeTCPConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = &net.OpError{Op: "read", Net: "tcp", Addr: c.server.addr, Err: os.ErrDeadlineExceeded}
	case err != nil:
		err = io.EOF
	}
	return n, err
}

// SyscallConn fails once the server has closed the connection. go-redis checks an idle connection
// through SyscallConn before reusing it, and so drops a closed connection, as it would drop a real
// socket.
func (c *fakeTCPConn) SyscallConn() (syscall.RawConn, error) {
	return idleSocket{}, c.SetWriteDeadline(time.Time{})
}

// idleSocket has nothing to read.
type idleSocket struct{ syscall.RawConn }

func (idleSocket) Read(func(uintptr) bool) error { return nil }
func (idleSocket) Control(func(uintptr)) error   { return nil }

func openCAS(t *testing.T) (backend.Backend, func(fault)) {
	s := &casStore{records: map[string]cas.Entry{}}
	b, err := cas.New(s, &cas.Options{Name: casAddr.String()})
	mustSucceed(t, err)
	return b, s.inject
}

var casAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 5432} // never dialled

// casStore stands in for a database.
type casStore struct {
	faultSwitch

	mu      sync.Mutex
	records map[string]cas.Entry
}

func (s *casStore) inject(f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current.Store(f)
	if f == hasRestarted {
		clear(s.records)
	}
}

// connect waits for one round trip, and returns the error that the current fault causes, if any.
func (s *casStore) connect(ctx context.Context) error {
	switch {
	case s.has(isFrozen), !sleep.For(ctx, s.roundTrip()):
		<-ctx.Done()
		return ctx.Err()
	case s.has(refusesConnections):
		return connectionRefused(casAddr)
	case s.has(refusesPassword):
		return errors.New("wrong password")
	}
	return nil
}

func (s *casStore) Get(ctx context.Context, key string) (cas.Entry, error) {
	if err := s.connect(ctx); err != nil {
		return cas.Entry{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.records[key]
	e.Earliest, e.Latest = time.Now(), time.Now()
	return e, nil
}

func (s *casStore) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	if err := s.connect(ctx); err != nil {
		return "", err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records[key].Version != version {
		return "", cas.ErrConflict
	}
	s.records[key] = cas.Entry{Data: data, Version: rand.Text()}
	return s.records[key].Version, nil
}
