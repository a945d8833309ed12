package redistest

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// Server is one Redis server of a test. Its methods may be called from any goroutine of the test.
// If a method fails, it fails the test.
type Server struct {
	Addr    string // host:port on loopback; a restart keeps it
	Flavour Flavour

	tb                   testing.TB
	proc                 *process      // nil for a miniredis
	miniredisClockOffset *atomic.Int64 // the clock offset of a miniredis, in nanoseconds

	sharedClientOnce sync.Once
	sharedClient     *goredis.Client

	fixedClockErr error // why the clock can't be set
	clockMu       sync.Mutex
	clockAhead    time.Duration // the offset from the machine's clock
}

// Durable returns arguments for Start with which each write is on disk before it is answered, so
// that Restart keeps the data.
func Durable() []string { return []string{"--appendonly", "yes", "--appendfsync", "always"} }

// Start starts n empty servers, which end with the test. Each server gets args, and stores nothing
// on disk unless they say so. Start skips the test if the flavour is not available.
func Start(tb testing.TB, f Flavour, n int, args ...string) []*Server {
	tb.Helper()
	return startServers(tb, f, n, "", args)
}

// startServers implements Start. It loads the clock shim, if any, into each process that it starts.
func startServers(tb testing.TB, f Flavour, n int, shim string, args []string) []*Server {
	tb.Helper()
	requireFlavour(tb, f)
	if f == Miniredis {
		return startMiniredis(tb, n)
	}
	bin := foundServers().bins[f]
	var ps []*process
	for range n {
		ps = append(ps, &process{bin: bin, args: args, dir: tb.TempDir(), shim: shim})
	}
	return startProcesses(tb, f, ps)
}

// startProcesses starts processes, which end with the test.
func startProcesses(tb testing.TB, f Flavour, ps []*process) []*Server {
	tb.Helper()
	all := make([]*Server, len(ps))
	var wg sync.WaitGroup
	for i, p := range ps {
		tb.Cleanup(func() {
			p.close()
			if log := p.log.tail(); tb.Failed() && log != "" {
				tb.Logf("log of %s at %s since its start:\n%s", f, p.addr(), log)
			}
		})
		wg.Go(func() {
			if err := p.open(); err != nil {
				tb.Errorf("start %s: %v", f, err)
			}
			p.log.reset() // the start-up messages would bury a test's failure
			all[i] = &Server{Addr: p.addr(), Flavour: f, tb: tb, proc: p}
		})
	}
	wg.Wait()
	if tb.Failed() {
		tb.FailNow()
	}
	return all
}

// Addrs lists the servers' addresses.
func Addrs(servers []*Server) []string {
	var all []string
	for _, s := range servers {
		all = append(all, s.Addr)
	}
	return all
}

// Kill ends the server without warning (SIGKILL).
func (s *Server) Kill() { s.control("kill", (*process).kill) }

// Stop asks the server to end (SIGTERM) and waits for it.
func (s *Server) Stop() { s.control("stop", (*process).stop) }

// Restart starts the server again at the same address, and first kills it if it is running. The
// server is then empty, unless it was started with [Durable].
func (s *Server) Restart() { s.control("restart", (*process).restart) }

// Freeze suspends the server with SIGSTOP. Connections stay open and the kernel accepts new ones,
// but no request is answered. The server's clock keeps running.
func (s *Server) Freeze() { s.control("freeze", (*process).freeze) }

// Thaw ends Freeze; what was sent meanwhile is then carried out.
func (s *Server) Thaw() { s.control("thaw", (*process).thaw) }

func (s *Server) control(verb string, f func(*process) error) {
	s.tb.Helper()
	if s.proc == nil {
		s.tb.Errorf("%s %s: miniredis has no process; begin with NeedsReal", verb, s.Addr)
	} else if err := f(s.proc); err != nil {
		s.tb.Errorf("%s %s: %v", verb, s.Addr, err)
	}
}

// Wipe deletes all keys, as an operator's FLUSHALL does.
func (s *Server) Wipe() {
	s.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c := newClient(s.Addr)
	defer c.Close()
	if err := c.FlushAll(ctx).Err(); err != nil {
		s.tb.Errorf("wipe %s: %v", s.Addr, err)
	}
}

// Client returns a new client of the server, made by NewClient.
func (s *Server) Client() *goredis.Client { return NewClient(s.tb, s.Addr) }

// Look returns a shared client, for state that a test reads repeatedly.
func (s *Server) Look() *goredis.Client {
	s.sharedClientOnce.Do(func() { s.sharedClient = s.Client() })
	return s.sharedClient
}

// NewClient makes a client that has no retries, so that a test sees each failure
// at once, and obeys the deadline of its context. It is closed when the test
// ends.
func NewClient(tb testing.TB, addr string) *goredis.Client {
	c := newClient(addr)
	tb.Cleanup(func() { c.Close() })
	return c
}

// Patience is the time-out of a client in a test that is not about time-outs. A busy machine can
// stall for longer than go-redis's default.
const Patience = 30 * time.Second

func newClient(addr string) *goredis.Client {
	return goredis.NewClient(&goredis.Options{
		Addr:                  addr,
		Protocol:              2,
		MaxRetries:            -1,
		DialerRetries:         1,
		DialTimeout:           Patience,
		ReadTimeout:           Patience,
		ContextTimeoutEnabled: true,
		DisableIdentity:       true,
	})
}

// infoField returns the value of one field in the output of INFO.
func infoField(info, name string) string {
	for line := range strings.Lines(info) {
		if v, ok := strings.CutPrefix(line, name+":"); ok {
			return strings.TrimSpace(v)
		}
	}
	return ""
}
