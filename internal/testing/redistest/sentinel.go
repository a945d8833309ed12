package redistest

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// Sentinels is a primary, its replicas, and the sentinels that watch them under the name [Watched].
// The sentinels consider the primary down only after minutes without an answer, so that a busy
// machine causes no failover; see [Sentinels.Hurry].
type Sentinels struct {
	Primary   *Server
	Replicas  []*Server
	Sentinels []*Server

	tb testing.TB
}

// Watched is the name of the primary among sentinels.
const Watched = "locks"

// StartSentinels starts a primary, its replicas and their sentinels, and waits until the replicas
// have caught up. A failover needs the votes of more than half of the sentinels.
func StartSentinels(tb testing.TB, f Flavour, replicas, sentinels int) *Sentinels {
	tb.Helper()
	NeedsControl(tb, f)
	all := Start(tb, f, 1+replicas, immediateSyncArgs...)
	s := &Sentinels{Primary: all[0], Replicas: all[1:], tb: tb}
	host, port, _ := strings.Cut(s.Primary.Addr, ":")
	for _, r := range s.Replicas {
		mustRunCommand(tb, r, "replicaof", host, port)
		awaitReplicaSync(tb, r)
	}
	conf := fmt.Sprintf("sentinel monitor %[1]s %[2]s %[3]s %[4]d\nsentinel down-after-milliseconds %[1]s 300000\n",
		Watched, host, port, sentinels/2+1)
	s.Sentinels = startSentinels(tb, f, sentinels, conf)
	for _, w := range s.Sentinels {
		// Raise tilt-trigger. By default, a sentinel that stalls for 2 s enters TILT mode, and does
		// nothing for the next 30 s.
		mustRunCommand(tb, w, "sentinel", "debug", "tilt-trigger", 300_000, "publish-period", 500, "info-period", 1000)
	}
	for _, w := range s.Sentinels {
		mustWaitUntil(tb, "the sentinels know all", func() bool {
			return strings.Contains(mustRunCommand(tb, w, "info", "sentinel"), fmt.Sprintf("slaves=%d,sentinels=%d", replicas, sentinels))
		})
	}
	return s
}

func startSentinels(tb testing.TB, f Flavour, n int, conf string, args ...string) []*Server {
	tb.Helper()
	var ps []*process
	for range n {
		p := &process{bin: foundServers().bins[f], args: append([]string{"--sentinel"}, args...), dir: tb.TempDir()}
		p.conf = filepath.Join(p.dir, "sentinel.conf")
		if err := os.WriteFile(p.conf, []byte(conf), 0o600); err != nil {
			tb.Fatal(err)
		}
		ps = append(ps, p)
	}
	return startProcesses(tb, f, ps)
}

// URL returns the primary's address for redis.Open.
func (s *Sentinels) URL() string {
	return "redis+sentinel://" + strings.Join(Addrs(s.Sentinels), ",") + "/" + Watched
}

// Hurry configures the first sentinel to detect an unresponsive primary quickly and start a
// failover. The other sentinels only vote for the first: if all were candidates, each could vote
// for itself. If the failover fails, as when the replica answers late, the sentinel retries after
// twice the failover-timeout.
func (s *Sentinels) Hurry() {
	s.tb.Helper()
	mustRunCommand(s.tb, s.Sentinels[0], "sentinel", "set", Watched, "quorum", 1, "failover-timeout", 4000, "down-after-milliseconds", 2000)
}

// AwaitPromotion waits until every sentinel reports a new primary, and that server accepts writes.
func (s *Sentinels) AwaitPromotion() {
	s.tb.Helper()
	for _, w := range s.Sentinels {
		mustWaitUntil(s.tb, "a replica is promoted", func() bool { return primaryKnownTo(s.tb, w) != s.Primary.Addr })
	}
	for _, r := range s.Replicas {
		if r.Addr == s.Promoted() {
			mustWaitUntil(s.tb, "the replica is a primary", func() bool {
				return infoField(mustRunCommand(s.tb, r, "info", "replication"), "role") == "master"
			})
		}
	}
}

// Promoted returns the address of the primary that the first sentinel knows.
func (s *Sentinels) Promoted() string {
	s.tb.Helper()
	return primaryKnownTo(s.tb, s.Sentinels[0])
}

func primaryKnownTo(tb testing.TB, sentinel *Server) string {
	tb.Helper()
	addr := mustRunCommand(tb, sentinel, "sentinel", "get-master-addr-by-name", Watched)
	return strings.ReplaceAll(strings.Trim(addr, "[]"), " ", ":")
}

// AskingClient returns a client that asks the sentinels for the primary of that name before each
// request.
func (s *Sentinels) AskingClient(tb testing.TB, name string) *goredis.Client {
	c := goredis.NewFailoverClient(&goredis.FailoverOptions{
		MasterName: name, SentinelAddrs: Addrs(s.Sentinels), ConnMaxLifetime: time.Nanosecond,
		MaxRetries: -1, DialerRetries: 1, DialTimeout: Patience, ReadTimeout: Patience,
	})
	tb.Cleanup(func() { c.Close() })
	return c
}

// Forget makes all sentinels forget the primary.
func (s *Sentinels) Forget(tb testing.TB) {
	tb.Helper()
	for _, sentinel := range s.Sentinels {
		if err := sentinel.Look().Do(tb.Context(), "sentinel", "remove", Watched).Err(); err != nil {
			tb.Fatal(err)
		}
	}
}

// FailDials returns a function after whose call each dial of c fails with err. The function also
// closes the connections that c has dialled, so that the next request has to dial.
func FailDials(c *goredis.Client, err error) (begin func()) {
	h := &failingDials{err: err}
	c.AddHook(h)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.on = true
		for _, conn := range h.conns {
			conn.Close()
		}
	}
}

type failingDials struct {
	err error

	mu    sync.Mutex // held during a dial, so that no connection arrives after the others were closed
	on    bool
	conns []net.Conn
}

func (h *failingDials) DialHook(next goredis.DialHook) goredis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.on {
			return nil, h.err
		}
		conn, err := next(ctx, network, addr)
		if err == nil {
			h.conns = append(h.conns, conn)
		}
		return conn, err
	}
}

func (*failingDials) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (*failingDials) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}
