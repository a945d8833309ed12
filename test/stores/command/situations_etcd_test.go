//go:build unix

package command

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

var etcdTests = []storeTest{
	{inspectionOnly, onEtcd, "library", testEtcdInspectionCreatesNothing},
	{besideNativeLock, onEtcd, "concurrency.Mutex", testEtcdBesideConcurrencyMutex},
	{credentialsChange, onEtcd, "tokens expire", testEtcdAuthTokensExpire},
	{silentConnections, onEtcd, "of all members", testEtcdSilentMembers},
	{silentConnections, onEtcd, "and the token expires", testEtcdReloginAfterADeadConnection},
	{manyWaiters, onEtcd, "logins", testEtcdWaitersShareOneLogin},
	{behindProxy, onEtcd, "grpc-proxy", testEtcdProxy},
	{longUsedKey, onEtcd, "deleted keys", testEtcdKeysAreReused},
	{leastPrivilege, onEtcd, "a prefix", testEtcdLeastRights},
	{tokensFollowClock, onEtcd, "the offset rises", testEtcdTokenOffsetFollowsTheClock},
}

var onEtcd = []string{"etcd"}

func deployEtcd(t *testing.T) *deployment {
	cluster := etcdtest.Start(t, etcdtest.Options{Flags: []string{"--bcrypt-cost=4"}})
	admin, ctx, do := cluster.Client(t), t.Context(), etcdMust(t)
	do(admin.UserAdd(ctx, "root", "root"))
	do(admin.UserGrantRole(ctx, "root", "root"))
	for role, right := range map[string]clientv3.PermissionType{
		"locks": clientv3.PermissionType(clientv3.PermReadWrite), "viewers": clientv3.PermissionType(clientv3.PermRead),
	} {
		do(admin.RoleAdd(ctx, role))
		do(admin.RoleGrantPermission(ctx, role, "distmutex", clientv3.GetPrefixRangeEnd("distmutex"), right))
	}
	do(admin.UserAdd(ctx, "app", testPassword))
	do(admin.UserGrantRole(ctx, "app", "locks"))
	do(admin.AuthEnable(ctx))
	s := &deployment{url: "etcd://app@" + cluster.Members[0].Addr, env: []string{"DMUTEX_PASSWORD=" + testPassword}, etcd: cluster, maxConnections: 2}
	s.open = func(t *testing.T, c clientConfig) backend.Backend {
		user := "app"
		if c.wrongPassword {
			user = newEtcdUser(t, s, "locks")
		}
		conn := etcdLogin(t, cluster.Endpoints(), user, grpcDialerOption(c.dialer))
		// The client logs in when it is created, so make its password wrong only afterwards.
		if c.wrongPassword {
			setEtcdPassword(t, s, user, "another")
		}
		return etcdBackend(t, conn.Client, etcd.Options{Timeout: c.timeout})
	}
	s.countStreams = func(t *testing.T) int {
		return int(cluster.Members[0].Metric(t, "etcd_debugging_mvcc_watch_stream_total"))
	}
	return s
}

func etcdMust(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		must(t, err)
	}
}

func etcdAdmin(t *testing.T, s *deployment) *clientv3.Client {
	return etcdtest.Connect(t, clientv3.Config{Endpoints: s.etcd.Endpoints(), Username: "root", Password: "root"})
}

func newEtcdUser(t *testing.T, s *deployment, role string) string {
	root, name, do := etcdAdmin(t, s), rand.Text(), etcdMust(t)
	do(root.UserAdd(t.Context(), name, testPassword))
	do(root.UserGrantRole(t.Context(), name, role))
	return name
}

// setEtcdPassword sets the user's password, which also invalidates the user's auth tokens.
func setEtcdPassword(t *testing.T, s *deployment, user, password string) {
	etcdMust(t)(etcdAdmin(t, s).UserChangePassword(t.Context(), user, password))
}

func grpcDialerOption(w *faultDialer) grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return w.DialContext(ctx, "tcp", address) })
}

// etcdClient counts the logins that it has sent since it was made.
type etcdClient struct {
	*clientv3.Client
	logins atomic.Int64
}

func etcdLogin(t *testing.T, endpoints []string, user string, options ...grpc.DialOption) *etcdClient {
	c := new(etcdClient)
	count := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method == pb.Auth_Authenticate_FullMethodName && ctx.Err() == nil {
			c.logins.Add(1)
		}
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	c.Client = etcdtest.Connect(t, clientv3.Config{
		Endpoints: endpoints, Username: user, Password: testPassword, DialOptions: append(options, grpc.WithChainUnaryInterceptor(count)),
	})
	c.logins.Store(0)
	return c
}

func etcdBackend(t *testing.T, client *clientv3.Client, o etcd.Options) *etcd.Backend {
	if o.Timeout == 0 {
		o.Timeout = waitLimit
	}
	b, err := etcd.New(client, &o)
	must(t, err)
	closeAtEnd(t, b)
	return b
}

// etcdFixture is an etcd client with a key prefix of its own.
type etcdFixture struct {
	*etcdClient
	*testing.T
	prefix string
}

func newEtcdFixture(t *testing.T, endpoints []string, user string, options ...grpc.DialOption) etcdFixture {
	return etcdFixture{etcdLogin(t, endpoints, user, options...), t, "distmutex-" + rand.Text() + "/"}
}

func (e etcdFixture) newBackend() *etcd.Backend {
	return etcdBackend(e.T, e.Client, etcd.Options{Prefix: e.prefix})
}

func etcdLease(key string) backend.Lease {
	return backend.Lease{Key: key, Owner: rand.Text(), TTL: longTTL}
}

func (e etcdFixture) mustAcquire(b *etcd.Backend, key string) backend.Lease {
	e.Helper()
	held, err := b.Acquire(e.Context(), etcdLease(key))
	must(e.T, err)
	return held
}

// startWaiter starts a waiter, and returns once it has joined the queue. The function turn waits
// for its grant.
func (e etcdFixture) startWaiter(b *etcd.Backend, want backend.Lease) (turn func() backend.Lease) {
	e.Helper()
	before, err := b.Inspect(e.Context(), want.Key)
	must(e.T, err)
	var got backend.Lease
	done := make(chan error, 1)
	go func() {
		var err error
		got, err = b.Wait(e.Context(), want)
		done <- err
	}()
	waitFor(e.T, "the waiter", func() bool {
		seen, _ := b.Inspect(e.Context(), want.Key)
		return seen.Waiting > before.Waiting
	})
	return func() backend.Lease {
		e.Helper()
		if must(e.T, <-done); got.TTL == 0 {
			e.Fatal("Wait returned a hint, want a grant")
		}
		return got
	}
}

func testEtcdInspectionCreatesNothing(t *testing.T, s *deployment) {
	e := newEtcdFixture(t, s.etcd.Endpoints(), "app")
	b, do := e.newBackend(), etcdMust(t)
	must(t, b.Check(t.Context()))
	do(b.Inspect(t.Context(), "key"))
	do(b.List(t.Context(), ""))
	if resp, err := e.Get(t.Context(), e.prefix, clientv3.WithPrefix()); err != nil || resp.Count > 0 {
		t.Errorf("got %v and %v, want no keys", resp, err)
	}
}

// Our keys block a concurrency.Mutex if our prefix is a subpath of that mutex's name, such as
// "below/locks" for the name "below". The documentation of Options.Prefix warns of this.
func testEtcdBesideConcurrencyMutex(t *testing.T, s *deployment) {
	e := newEtcdFixture(t, s.etcd.Endpoints(), "app")
	old, err := concurrency.NewSession(e.Client, concurrency.WithTTL(int(longTTL.Seconds())))
	must(t, err)
	defer old.Close()
	for name, c := range map[string]struct {
		prefix string
		want   error
	}{"beside": {"beside-locks", nil}, "below": {"below/locks", concurrency.ErrLocked}} {
		b := etcdBackend(t, e.Client, etcd.Options{Prefix: e.prefix + c.prefix})
		must(t, b.Release(t.Context(), e.mustAcquire(b, name)))
		if err := concurrency.NewMutex(old, e.prefix+name).TryLock(t.Context()); !errors.Is(err, c.want) {
			t.Errorf("the mutex %s with the prefix %s: got %v, want %v", name, c.prefix, err, c.want)
		}
	}
}

func testEtcdAuthTokensExpire(t *testing.T, _ *deployment) {
	// Start a separate cluster, since this test counts logins. On the shared cluster, another test
	// could cause an extra login by changing any user.
	s, user := deployEtcd(t), "app"
	e, ctx := newEtcdFixture(t, s.etcd.Endpoints(), user), t.Context()
	b, held := e.newBackend(), make([]backend.Lease, 300)
	mustRunConcurrently(t, len(held), func(i int) (err error) {
		held[i], err = b.Acquire(ctx, etcdLease(fmt.Sprint(i)))
		return err
	})
	renewAll := func(wantLogins int64) {
		t.Helper()
		mustRunConcurrently(t, len(held), func(i int) error { return b.Renew(ctx, held[i]) })
		if got := e.logins.Swap(0); got != wantLogins {
			t.Errorf("got %d logins for %d holds, want %d", got, len(held), wantLogins)
		}
	}
	renewAll(0)
	setEtcdPassword(t, s, user, testPassword)
	renewAll(1)

	// The second waiter must still get the lock after the auth token of the shared watch stream has
	// expired.
	first := e.startWaiter(b, etcdLease("0"))
	waitFor(t, "the login of the stream", func() bool { return e.logins.Load() > 0 })
	must(t, b.Release(ctx, held[0]))
	held[0] = first()
	setEtcdPassword(t, s, user, testPassword)
	second := e.startWaiter(b, etcdLease("0"))
	must(t, b.Release(ctx, held[0]))
	held[0] = second()

	setEtcdPassword(t, s, user, "another")
	mustRunConcurrently(t, len(held), func(i int) error {
		if err := b.Renew(ctx, held[i]); !errors.Is(err, rpctypes.ErrAuthFailed) || errors.Is(err, backend.ErrUnavailable) {
			return fmt.Errorf("with an old password: got %v, want that authentication failed, unmarked", err)
		}
		return nil
	})
}

func testEtcdSilentMembers(t *testing.T, s *deployment) {
	w, addr := new(faultDialer), s.etcd.Members[0].Addr
	toMember := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return w.DialContext(ctx, "tcp", addr) })
	e := newEtcdFixture(t, []string{addr, "http://" + addr}, "app", toMember)
	b := etcdBackend(t, e.Client, etcd.Options{Prefix: e.prefix, Timeout: 30 * time.Second})
	held := e.mustAcquire(b, "key")
	w.silence()
	must(t, b.Renew(t.Context(), held))
	w.mu.Lock()
	before := len(w.open)
	w.mu.Unlock()
	must(t, b.Close(t.Context()))
	waitFor(t, "the end of the backend's own connection", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.open) < before
	})
}

// The connection starts dropping packets and the auth token expires, as happens after five idle
// minutes behind a NAT gateway. Renew must recover.
func testEtcdReloginAfterADeadConnection(t *testing.T, s *deployment) {
	w, user := new(faultDialer), newEtcdUser(t, s, "locks")
	e := newEtcdFixture(t, s.etcd.Endpoints(), user, grpcDialerOption(w))
	held := e.mustAcquire(e.newBackend(), "key")
	w.silence()
	setEtcdPassword(t, s, user, testPassword)
	b := etcdBackend(t, e.Client, etcd.Options{Prefix: e.prefix, Timeout: 2 * time.Second})
	waitFor(t, "a renewal", func() bool { return b.Renew(t.Context(), held) == nil })
}

func testEtcdWaitersShareOneLogin(t *testing.T, _ *deployment) {
	// Start a separate cluster, since this test counts logins. On the shared cluster, another test
	// could cause an extra login by changing any user.
	e, ctx := newEtcdFixture(t, deployEtcd(t).etcd.Endpoints(), "app"), t.Context()
	b := e.newBackend()
	const depth = 10 // waiters per key; more than the backend's queueFrontSize
	// The second round shows that the watch stream outlives its waiters.
	for _, keys := range []int{30, 1} {
		var holders []backend.Lease
		var waiters errgroup.Group
		for i := range keys {
			holders = append(holders, e.mustAcquire(b, fmt.Sprint(i)))
			for range depth {
				waiters.Go(func() error {
					held, err := b.Wait(ctx, etcdLease(fmt.Sprint(i)))
					if err != nil {
						return err
					}
					return b.Release(ctx, held)
				})
			}
		}
		for _, held := range holders {
			waitFor(t, "the waiters of "+held.Key, func() bool {
				seen, _ := b.Inspect(ctx, held.Key)
				return seen.Waiting == depth
			})
		}
		mustRunConcurrently(t, keys, func(i int) error { return b.Release(ctx, holders[i]) })
		must(t, waiters.Wait())
	}
	if got := e.logins.Load(); got != 1 {
		t.Errorf("got %d logins, want one for the stream of all watches", got)
	}
}

func testEtcdProxy(t *testing.T, s *deployment) {
	ctx := t.Context()
	var keptAlive atomic.Int64
	count := grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method == pb.Lease_LeaseKeepAlive_FullMethodName {
			keptAlive.Add(1)
		}
		return invoke(ctx, method, req, reply, conn, opts...)
	})
	e := newEtcdFixture(t, []string{s.etcd.Proxy(t)}, "app", count)
	b := e.newBackend()

	// The proxy answers a keep-alive only after a third of the term. Use a long term, so that a
	// call times out if it waits for that answer.
	want := etcdLease("key")
	want.TTL = time.Hour
	held, err := b.Acquire(ctx, want)
	must(t, err)
	for range 3 {
		time.Sleep(time.Second)
		renewed := time.Now()
		must(t, b.Renew(ctx, held))
		if seen, err := b.Inspect(ctx, "key"); err != nil || seen.Left < want.TTL-time.Since(renewed) {
			t.Errorf("got %+v and %v after a renewal, want the whole term", seen, err)
		}
		must(t, b.Release(ctx, held))
		time.Sleep(time.Second) // age the etcd lease that is kept for reuse
		want.Owner = rand.Text()
		held, err = b.Acquire(ctx, want)
		must(t, err)
	}
	if got := keptAlive.Load(); got > 2 {
		t.Errorf("got %d keep-alives, want that the first has shown the proxy", got)
	}
	turn := e.startWaiter(b, etcdLease("key"))
	must(t, b.Release(ctx, held))
	turn()

	// Readers share a token. Behind the proxy, each reader renews by moving its entry to a new etcd
	// lease.
	readers := []backend.Lease{etcdLease("read"), etcdLease("read")}
	for i, r := range readers {
		r.Reader = true
		readers[i], err = b.Acquire(ctx, r)
		must(t, err)
	}
	turn = e.startWaiter(b, etcdLease("read"))
	for i, r := range readers {
		must(t, b.Renew(ctx, r))
		if seen, err := b.Inspect(ctx, "read"); err != nil || seen.Readers != len(readers)-i || seen.Token != readers[0].Token {
			t.Errorf("got %+v and %v, want %d readers with token %d", seen, err, len(readers)-i, readers[0].Token)
		}
		must(t, b.Release(ctx, r))
	}
	turn()

	// If a holder hangs, its lock must expire even though its connection stays open.
	short := backend.Lease{Key: "hung", TTL: 2 * time.Second}
	waitFor(t, "a renewal of a short term", func() bool {
		short.Owner = rand.Text()
		held, err := b.Acquire(ctx, short)
		return err == nil && b.Renew(ctx, held) == nil
	})
	waitFor(t, "the end of the hung holder's lock", func() bool {
		seen, err := b.Inspect(ctx, "hung")
		return err == nil && !seen.Held
	})
}

// Holders and waiters must reuse the same etcd keys. New keys would slow down each read of the
// queue, since etcd also visits the queue's deleted keys until a compaction.
func testEtcdKeysAreReused(t *testing.T, s *deployment) {
	e, ctx := newEtcdFixture(t, s.etcd.Endpoints(), "app"), t.Context()
	var keys []string
	note := func() {
		resp, err := e.Get(ctx, e.prefix+"locks/", clientv3.WithPrefix())
		must(t, err)
		for _, kv := range resp.Kvs {
			keys = append(keys, string(kv.Key))
		}
	}
	b := e.newBackend()
	for range 10 {
		once := e.newBackend() // a new backend, as in each run of a command
		held := e.mustAcquire(once, "key")
		turns := []func() backend.Lease{e.startWaiter(b, etcdLease("key")), e.startWaiter(b, etcdLease("key"))}
		note()
		must(t, once.Release(ctx, held))
		for _, turn := range turns {
			must(t, b.Release(ctx, turn()))
		}
	}
	if slices.Sort(keys); len(slices.Compact(slices.Clone(keys))) != 3 {
		t.Errorf("got the keys %q, want three different ones for a holder and two waiters", keys)
	}
}

func testEtcdLeastRights(t *testing.T, s *deployment) {
	e, ctx := newEtcdFixture(t, s.etcd.Endpoints(), "app"), t.Context()
	b, viewer := e.newBackend(), etcdBackend(t, etcdLogin(t, e.Endpoints(), newEtcdUser(t, s, "viewers")).Client, etcd.Options{Prefix: e.prefix})
	must(t, b.Check(ctx))
	first := e.mustAcquire(b, "key")
	turn := e.startWaiter(b, etcdLease("key"))
	must(t, b.Release(ctx, first))
	held := turn()
	must(t, b.Renew(ctx, held))
	must(t, b.Describe(ctx, held, backend.Holder{}))
	must(t, b.Park(ctx, held, time.Hour, backend.Holder{}))
	held, err := b.Transfer(ctx, held, etcdLease("key"))
	must(t, err)

	if seen, err := viewer.Inspect(ctx, "key"); err != nil || seen.Token != held.Token {
		t.Errorf("Inspect with the right to read: got %+v and %v, want token %d", seen, err, held.Token)
	}
	if all, err := viewer.List(ctx, ""); err != nil || len(all) != 1 {
		t.Errorf("List with the right to read: got %v and %v, want one key", all, err)
	}
	_, acquireErr := viewer.Acquire(ctx, etcdLease("other"))
	_, revokeErr := viewer.Revoke(ctx, "key", held.Token)
	elsewhere := etcdBackend(t, e.Client, etcd.Options{Prefix: "other"})
	for _, err := range []error{acquireErr, revokeErr, viewer.Check(ctx), elsewhere.Check(ctx)} {
		if !errors.Is(err, rpctypes.ErrPermissionDenied) || errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("without the right: got %v, want permission denied, unmarked", err)
		}
	}
	refused := etcdLease("refused")
	if _, err := viewer.Acquire(ctx, refused); err == nil || viewer.Release(ctx, refused) != nil {
		t.Errorf("without the right: got %v, want an error that leaves nothing to release", err)
	}
	if err := etcdBackend(t, s.etcd.Client(t), etcd.Options{}).Check(ctx); !errors.Is(err, rpctypes.ErrUserEmpty) || errors.Is(err, backend.ErrUnavailable) {
		t.Errorf("without a user: got %v, want that the name is empty, unmarked", err)
	}
	etcdMust(t)(b.Revoke(ctx, "key", held.Token))
}

func testEtcdTokenOffsetFollowsTheClock(t *testing.T, s *deployment) {
	e, ctx := newEtcdFixture(t, s.etcd.Endpoints(), "app"), t.Context()
	offset := func() string {
		resp, err := e.Get(ctx, e.prefix+"offset")
		if must(t, err); resp.Count == 0 {
			return ""
		}
		return string(resp.Kvs[0].Value)
	}
	plain := etcdBackend(t, e.Client, etcd.Options{Prefix: e.prefix, NoClockTokens: true})
	held := e.mustAcquire(plain, "key")
	if held.Token > 1<<32 || offset() != "" {
		t.Errorf("with NoClockTokens: got token %d and the offset %q, want a revision and none", held.Token, offset())
	}

	// Backend b gets its first grant after a wait, with other waiters ahead of it and behind it.
	b, joined := e.newBackend(), time.Now()
	var turns []func() backend.Lease
	for _, waiter := range []*etcd.Backend{plain, b, plain} {
		turns = append(turns, e.startWaiter(waiter, etcdLease("key")))
	}
	e.mustAcquire(e.newBackend(), "another")
	must(t, plain.Renew(ctx, held))
	if seen, err := plain.Inspect(ctx, "key"); err != nil || seen.Token != held.Token {
		t.Errorf("after the offset rose: got %+v and %v, want still token %d", seen, err, held.Token)
	}
	for i, releaser := range []*etcd.Backend{plain, plain, b} {
		must(t, releaser.Release(ctx, held))
		next := turns[i]()
		if token := int64(next.Token); next.Token <= held.Token || i > 0 && token < joined.UnixMicro() || token > time.Now().UnixMicro() {
			t.Errorf("waiter %d: got token %d after %d, want a larger one that is not ahead of the clock", i, token, held.Token)
		}
		held = next
	}

	// A token is an etcd revision plus a stored offset. Each backend raises the offset once, so
	// that tokens catch up with the backend's clock. If the tokens are already ahead of that clock,
	// the backend leaves the offset unchanged.
	before := offset()
	if e.mustAcquire(b, "later"); offset() != before {
		t.Errorf("a second grant has changed the offset from %s to %s", before, offset())
	}
	ahead := etcdLease("ahead")
	ahead.Token = backend.Token(time.Now().Add(time.Hour).UnixMicro())
	etcdMust(t)(b.Acquire(ctx, ahead))
	before = offset()
	if got := e.mustAcquire(e.newBackend(), "behind"); got.Token <= ahead.Token || offset() != before {
		t.Errorf("got token %d and the offset %s, want more than %d and still %s", got.Token, offset(), ahead.Token, before)
	}
}
