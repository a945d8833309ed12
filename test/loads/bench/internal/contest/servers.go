package contest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// fakeTB stands in for a testing.TB in the packages that start servers, and collects the cleanups.
// A fatal error is a panic, which finish turns into an error.
type fakeTB struct {
	testing.TB
	cleanups []func()
	errs     []error
}

type fatalPanic struct{ err error }

func newFakeTB() *fakeTB { return &fakeTB{} }

func (h *fakeTB) Helper()                         {}
func (h *fakeTB) Name() string                    { return "bench" }
func (h *fakeTB) Context() context.Context        { return context.Background() }
func (h *fakeTB) Cleanup(f func())                { h.cleanups = append(h.cleanups, f) }
func (h *fakeTB) Failed() bool                    { return len(h.errs) > 0 }
func (h *fakeTB) Logf(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }
func (h *fakeTB) Errorf(format string, args ...any) {
	h.errs = append(h.errs, fmt.Errorf(format, args...))
}
func (h *fakeTB) FailNow()                          { panic(fatalPanic{errors.Join(h.errs...)}) }
func (h *fakeTB) Fatalf(format string, args ...any) { h.Errorf(format, args...); h.FailNow() }
func (h *fakeTB) Fatal(args ...any)                 { h.Fatalf("%s", fmt.Sprint(args...)) }
func (h *fakeTB) Skipf(format string, args ...any)  { h.Fatalf(format, args...) }

func (h *fakeTB) TempDir() string {
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// finish runs the cleanups. The caller defers it.
func (h *fakeTB) finish(err *error) {
	why := recover()
	for i := len(h.cleanups) - 1; i >= 0; i-- {
		h.cleanups[i]()
	}
	if e, ok := why.(fatalPanic); ok {
		*err = e.err
	} else if why != nil {
		panic(why)
	} else {
		*err = errors.Join(append(h.errs, *err)...)
	}
}

// serverSet holds the running servers of a scenario.
type serverSet struct {
	primaries []*redistest.Server
	addrs     []string     // the addresses that the peers connect to
	links     []*delayLink // one for each primary, if the scenario has a link delay
	clients   []*goredis.Client
	delays    linkDelays // measured on the last link; zero without links
	version   string
}

// requestCount returns how many commands clients have sent over the links.
func (s *serverSet) requestCount() (n int64) {
	for _, l := range s.links {
		n += l.requests.Load()
	}
	return n
}

func (h *fakeTB) startRedis(f redistest.Flavour, sc scenario) *serverSet {
	s := &serverSet{}
	redistest.NeedsControl(h, f)
	s.primaries, s.addrs = sc.job.Topology.start(h, f, sc.servers)
	for _, one := range s.primaries {
		s.clients = append(s.clients, one.Client())
	}
	s.version = "Valkey " + serverInfoField(h.Context(), s.clients[0], "valkey_version")
	if f != redistest.Valkey9 {
		s.version = "Redis " + serverInfoField(h.Context(), s.clients[0], "redis_version")
	}
	return s
}

// serverInfoField returns a field of INFO SERVER, or "".
func serverInfoField(ctx context.Context, c *goredis.Client, name string) string {
	return c.InfoMap(ctx, "server").Item("Server", name)
}

// serverStats holds a server's cumulative counters.
type serverStats struct {
	calls map[string]float64 // calls by command, including those that scripts make
	reads float64            // reads from connections
	cpu   float64            // CPU time in seconds

	cycles float64 // cycles that the clients have completed
}

func readServerStats(ctx context.Context, c *goredis.Client) (serverStats, error) {
	i := serverStats{calls: map[string]float64{}}
	text, err := c.Info(ctx, "commandstats", "stats", "cpu").Result()
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		if cmd, ok := strings.CutPrefix(name, "cmdstat_"); ok {
			calls, _, _ := strings.Cut(strings.TrimPrefix(value, "calls="), ",")
			i.calls[cmd] = floatOrZero(calls)
		}
		switch name {
		case "total_reads_processed":
			i.reads = floatOrZero(value)
		case "used_cpu_user", "used_cpu_sys":
			i.cpu += floatOrZero(value)
		}
	}
	delete(i.calls, "info") // don't count the benchmark's own INFO calls
	return i, err
}

func floatOrZero(s string) float64 {
	f, _ := strconv.ParseFloat(s, 64) // text that is not a number counts as 0
	return f
}

func (i serverStats) minus(before serverStats) serverStats {
	d := serverStats{calls: map[string]float64{}, reads: i.reads - before.reads, cpu: i.cpu - before.cpu, cycles: i.cycles - before.cycles}
	for name, n := range i.calls {
		if n -= before.calls[name]; n > 0 {
			d.calls[name] = n
		}
	}
	return d
}

func (i serverStats) plus(j serverStats) serverStats {
	s := serverStats{calls: map[string]float64{}, reads: i.reads + j.reads, cpu: i.cpu + j.cpu, cycles: i.cycles + j.cycles}
	for _, calls := range []map[string]float64{i.calls, j.calls} {
		for name, n := range calls {
			s.calls[name] += n
		}
	}
	return s
}

func (i serverStats) totalCalls() float64 {
	sum := 0.0
	for _, n := range i.calls {
		sum += n
	}
	return sum
}
