// Package etcdtest starts real etcd clusters for a test. Each member is a process that listens on
// loopback, has a folder of its own, and ends with the test. A test that fails shows the end of its
// log.
//
// Under -short the test is skipped. If the program etcd is missing, the test is skipped too, or
// fails if DISTMUTEX_REQUIRE_SERVERS is set. DISTMUTEX_ETCD names another program, such as an older
// version.
package etcdtest

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/distmutex/distmutex/test/internal/ports"
)

// Options configure a cluster. The zero value gives one member.
type Options struct {
	Members int
	Flags   []string // more flags for each member

	// Fsync makes members sync their writes to disk, as in production. Their data survives Kill
	// even without it.
	Fsync bool

	// Separable enables CutOff, by routing the traffic between members through proxies in the test
	// process. If that process is too busy to forward votes within an election timeout, the cluster
	// has no leader. So the test should not run in parallel, and a separable cluster has a longer
	// election timeout, which also lengthens the minimum lease.
	Separable bool
}

// Cluster is a running etcd cluster that starts empty. The minimum TTL of its leases is one second,
// or five seconds with Options.Separable.
type Cluster struct {
	Members []*Member
	Version string // for example "etcd 3.7.4"

	program string
	options Options
	network *peerNetwork
}

// Member is one process of a cluster.
type Member struct {
	Addr string // the host:port on which the member serves clients, without TLS

	cluster        *Cluster
	name           string
	dir            string
	peerListenAddr string

	// peerURL is the URL at which the other members reach this member. With Options.Separable, it
	// is the URL of a proxy.
	peerURL string

	process *os.Process
	started time.Time
	exited  chan struct{}
}

// Start starts a cluster, and waits until each member serves requests.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	c := &Cluster{program: findEtcd(t), options: o}
	if o.Separable {
		c.network = newPeerNetwork(t)
	}
	for i := range cmp.Or(o.Members, 1) {
		m := &Member{cluster: c, name: fmt.Sprint("m", i), dir: t.TempDir(), Addr: ports.Reserve(t), peerListenAddr: ports.Reserve(t)}
		if m.peerURL = "http://" + m.peerListenAddr; c.network != nil {
			m.peerURL = c.network.proxy(t, m.peerListenAddr)
		}
		c.Members = append(c.Members, m)
		m.killOnCleanup(t)
	}
	for _, m := range c.Members {
		m.launch(t, "new")
	}
	for _, m := range c.Members {
		m.Await(t)
	}
	out, err := exec.Command(c.program, "--version").Output()
	if err != nil {
		t.Fatal(err)
	}
	line, _, _ := strings.Cut(string(out), "\n")
	c.Version = strings.Replace(line, " Version:", "", 1)
	return c
}

func findEtcd(t testing.TB) string {
	t.Helper()
	if testing.Short() {
		t.Skip("not checked under -short: locks on a real etcd")
	}
	if program := os.Getenv("DISTMUTEX_ETCD"); program != "" {
		return program
	}
	cache, _ := os.UserCacheDir()
	for _, program := range []string{filepath.Join(cache, "distmutex", "servers-1", "bin", "etcd"), "etcd"} {
		if path, err := exec.LookPath(program); err == nil {
			return path
		}
	}
	missing := t.Skipf
	if os.Getenv("DISTMUTEX_REQUIRE_SERVERS") != "" {
		missing = t.Fatalf
	}
	missing("not checked: locks on a real etcd, which was not found; run scripts/servers-heavy.sh")
	return ""
}

// Endpoints returns the Addr of each member.
func (c *Cluster) Endpoints() []string {
	var all []string
	for _, m := range c.Members {
		all = append(all, m.Addr)
	}
	return all
}

// Proxy starts "etcd grpc-proxy" in front of the cluster, waits until the proxy serves requests,
// and returns its address.
func (c *Cluster) Proxy(t testing.TB) string {
	t.Helper()
	m := &Member{cluster: c, name: "proxy", dir: t.TempDir(), Addr: ports.Reserve(t)}
	m.killOnCleanup(t)
	m.run(t, "grpc-proxy", "start", "--endpoints="+strings.Join(c.Endpoints(), ","),
		"--listen-addr="+m.Addr, "--advertise-client-url="+m.Addr, "--data-dir="+filepath.Join(m.dir, "data"))
	m.Await(t)
	return m.Addr
}

// Client returns a client of all members.
func (c *Cluster) Client(t testing.TB) *clientv3.Client {
	t.Helper()
	return Connect(t, clientv3.Config{Endpoints: c.Endpoints()})
}

// Connect returns a client that logs nothing, reconnects quickly, uses no HTTP proxy, and is closed
// when the test ends.
func Connect(t testing.TB, config clientv3.Config) *clientv3.Client {
	t.Helper()
	config.Logger = zap.NewNop()
	config.DialOptions = append(slices.Clip(config.DialOptions), grpc.WithNoProxy(), grpc.WithChainUnaryInterceptor(retryAfterStall), grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 10 * time.Millisecond, Multiplier: 1.5, MaxDelay: 100 * time.Millisecond},
		MinConnectTimeout: 20 * time.Second,
	}))
	client, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// retryAfterStall repeats a lease request that etcd has refused because etcd itself stalled for a
// second. No flag raises that timeout. Repeating is safe, since the refused request had no effect.
func retryAfterStall(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	for {
		if err := invoke(ctx, method, req, reply, conn, opts...); !errors.Is(err, rpctypes.ErrGRPCTimeoutWaitAppliedIndex) {
			return err
		}
	}
}

// Leader waits until a member reports that it is the leader and proves it by serving a read. It
// returns that member.
func (c *Cluster) Leader(t testing.TB) *Member {
	t.Helper()
	m, _ := c.awaitLeader(t)
	return m
}

// Term waits for a leader, and returns its Raft term.
func (c *Cluster) Term(t testing.TB) uint64 {
	t.Helper()
	_, term := c.awaitLeader(t)
	return term
}

func (c *Cluster) awaitLeader(t testing.TB) (_ *Member, term uint64) {
	t.Helper()
	client := c.Client(t)
	defer client.Close()
	answers := make([]error, len(c.Members))
	for began := time.Now(); time.Since(began) < waitLimit; time.Sleep(50 * time.Millisecond) {
		for i, m := range c.Members {
			if m.process == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout(began))
			s, err := client.Status(ctx, m.Addr)
			cancel()
			if err == nil && s.Leader != s.Header.MemberId {
				err = fmt.Errorf("in term %d its leader is %x", s.RaftTerm, s.Leader)
			}
			if err == nil {
				err = m.checkServing(t, attemptTimeout(began))
			}
			if err == nil {
				return m, s.RaftTerm
			}
			answers[i] = fmt.Errorf("%s: %w", m.name, err)
		}
	}
	t.Fatalf("found no leader within %v:\n%v", waitLimit, errors.Join(answers...))
	return nil, 0
}

// Follower returns a member that is not the leader.
func (c *Cluster) Follower(t testing.TB) *Member {
	t.Helper()
	return c.Members[(slices.Index(c.Members, c.Leader(t))+1)%len(c.Members)]
}

const waitLimit = time.Minute

// attemptTimeout returns the time limit for one request in a polling loop. The limit starts short,
// since a frozen member never answers, and grows, since on a busy machine every answer is slow.
func attemptTimeout(began time.Time) time.Duration { return time.Second + time.Since(began)/2 }

func (m *Member) launch(t testing.TB, state string) {
	t.Helper()
	c := m.cluster
	var peers []string
	for _, peer := range c.Members {
		peers = append(peers, peer.name+"="+peer.peerURL)
	}
	// The election timeout, in milliseconds, also sets etcd's minimum lease, which is 1.5 times as
	// long.
	election := "650"
	if c.options.Separable {
		election = "3000"
	}
	m.run(t, append([]string{
		"--name=" + m.name, "--data-dir=" + filepath.Join(m.dir, "data"), "--log-level=info",
		"--listen-client-urls=http://" + m.Addr, "--advertise-client-urls=http://" + m.Addr,
		"--listen-peer-urls=http://" + m.peerListenAddr, "--initial-advertise-peer-urls=" + m.peerURL,
		"--initial-cluster=" + strings.Join(peers, ","), "--initial-cluster-state=" + state,
		"--heartbeat-interval=50", "--election-timeout=" + election, "--strict-reconfig-check=false",
		fmt.Sprint("--unsafe-no-fsync=", !c.options.Fsync),
	}, c.options.Flags...)...)
}

func (m *Member) run(t testing.TB, args ...string) {
	t.Helper()
	cmd := exec.Command(m.cluster.program, args...)
	log, err := os.OpenFile(filepath.Join(m.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	// Clear the environment, since etcd reads flags from it too.
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = m.dir, log, log, []string{}
	if m.exited, err = start(cmd); err != nil {
		t.Fatal(err)
	}
	m.process, m.started = cmd.Process, time.Now()
}

// killOnCleanup kills m when the test ends, and shows its log if the test has failed.
func (m *Member) killOnCleanup(t testing.TB) {
	t.Cleanup(func() {
		if m.Kill(); t.Failed() {
			log, _ := os.ReadFile(filepath.Join(m.dir, "log"))
			t.Logf("the log of %s at %s ends with:\n%s", m.name, m.Addr, lastLines(string(log)))
		}
	})
}

// lastLines returns the last lines of a log. It also includes Raft's last lines, which warnings
// about slow requests would otherwise push out.
func lastLines(log string) string {
	const most = 15
	var kept []string
	ofRaft := 0
	for _, line := range slices.Backward(strings.Split(strings.TrimSpace(log), "\n")) {
		isRaft := strings.Contains(line, `"logger":"raft"`)
		if isRaft {
			ofRaft++
		}
		if len(kept) < most || isRaft && ofRaft <= most {
			kept = append(kept, line[:min(len(line), 400)])
		}
	}
	slices.Reverse(kept)
	return strings.Join(kept, "\n")
}

// checkServing makes a linearizable read through m. If m refuses the read because the client has no
// user name, that also counts as success.
func (m *Member) checkServing(t testing.TB, limit time.Duration) error {
	client := Connect(t, clientv3.Config{Endpoints: []string{m.Addr}})
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	if _, err := client.Get(ctx, "ready"); err != nil && !strings.Contains(err.Error(), "user name is empty") {
		return err
	}
	return nil
}

// Await waits until m is part of a majority and has caught up.
func (m *Member) Await(t testing.TB) {
	t.Helper()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		err := m.checkServing(t, attemptTimeout(began))
		if err == nil {
			return
		}
		select {
		case <-m.exited:
		default:
			if time.Since(began) < waitLimit {
				continue
			}
		}
		t.Fatalf("etcd's %s does not serve: %v", m.name, err)
	}
}

// Metric returns the value of one of the member's metrics, whose name includes its labels.
func (m *Member) Metric(t testing.TB, name string) float64 {
	t.Helper()
	// This transport uses no HTTP proxy.
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: waitLimit}
	resp, err := client.Get("http://" + m.Addr + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if text, ok := strings.CutPrefix(lines.Text(), name+" "); ok {
			value, err := strconv.ParseFloat(text, 64)
			if err != nil {
				t.Fatal(err)
			}
			return value
		}
	}
	t.Fatalf("etcd has no metric %s", name)
	return 0
}

// Kill ends the member by SIGKILL.
func (m *Member) Kill() {
	if m.process != nil {
		_ = m.process.Kill()
		<-m.exited
		m.process = nil
	}
}

// Restart starts a member that was killed, with its data and at its address. It does not wait,
// since the member may need others for a majority: call Await.
func (m *Member) Restart(t testing.TB) {
	t.Helper()
	m.launch(t, "existing")
}

// Replace kills the member, deletes its data, and adds it to the cluster as a new one.
func (m *Member) Replace(t testing.TB) {
	t.Helper()
	m.Kill()
	if err := os.RemoveAll(filepath.Join(m.dir, "data")); err != nil {
		t.Fatal(err)
	}
	client := Connect(t, clientv3.Config{Endpoints: []string{m.cluster.Leader(t).Addr}})
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	list, err := client.MemberList(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, member := range list.Members {
		if member.Name == m.name {
			_, err = client.MemberRemove(ctx, member.ID)
		}
	}
	if err == nil {
		// Wait until the old member's start is a second in the past, so that the new member gets a
		// different ID. etcd derives the ID from the URL and the time in seconds.
		time.Sleep(time.Until(m.started.Add(time.Second)))
		_, err = client.MemberAdd(ctx, []string{m.peerURL})
	}
	if err != nil {
		t.Fatal(err)
	}
	m.Restart(t)
	m.Await(t)
}

// CutOff separates the member from its peers until heal is called. Clients still reach it. The
// cluster has to be Separable.
func (m *Member) CutOff() (heal func()) { return m.cluster.network.cutOff(m.peerURL) }

// IsDefragmenting reports whether the member has a temporary copy of its database.
func (m *Member) IsDefragmenting() bool {
	copies, _ := filepath.Glob(filepath.Join(m.dir, "data", "member", "snap", "db.tmp*"))
	return len(copies) > 0
}
