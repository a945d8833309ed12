package etcd

import (
	"context"
	"errors"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/internal/sleep"
)

const testTimeout = 10 * time.Second

// fakeEtcdServer is a gRPC server in memory, so that etcd's real client can run in virtual time.
type fakeEtcdServer struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedAuthServer

	// answer returns the error of the nth request, counted from 0. Logins are not counted.
	answer   func(ctx context.Context, n int) error
	raftTerm uint64
	ttl      int64

	requests atomic.Int64
	logins   atomic.Int64
	token    atomic.Value // the string that a login returns; logins fail while it is empty

	mu          sync.Mutex
	dialled     []string
	down        []string      // the endpoints that refuse connections
	connectTime time.Duration // how long it takes to accept a connection
}

// answersInOrder returns an answer function that gives these errors one by one, and then nil.
func answersInOrder(errs ...error) func(context.Context, int) error {
	return func(ctx context.Context, n int) error {
		if n >= len(errs) {
			return nil
		}
		if errs[n] == errSilence {
			<-ctx.Done()
		}
		return errs[n]
	}
}

// errSilence makes answersInOrder leave a request unanswered.
var errSilence = status.Error(codes.DeadlineExceeded, "no answer")

func (m *fakeEtcdServer) nextAnswer(ctx context.Context) error {
	return m.answer(ctx, int(m.requests.Add(1)-1))
}

func (m *fakeEtcdServer) Txn(ctx context.Context, _ *pb.TxnRequest) (*pb.TxnResponse, error) {
	return &pb.TxnResponse{}, m.nextAnswer(ctx)
}

func (m *fakeEtcdServer) LeaseGrant(ctx context.Context, _ *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return &pb.LeaseGrantResponse{}, m.nextAnswer(ctx)
}

func (m *fakeEtcdServer) LeaseRevoke(ctx context.Context, _ *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return &pb.LeaseRevokeResponse{}, m.nextAnswer(ctx)
}

func (m *fakeEtcdServer) LeaseTimeToLive(ctx context.Context, _ *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return &pb.LeaseTimeToLiveResponse{Header: &pb.ResponseHeader{RaftTerm: m.raftTerm}, TTL: m.ttl}, m.nextAnswer(ctx)
}

func (m *fakeEtcdServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	if err := m.nextAnswer(stream.Context()); err != nil {
		return err
	}
	return stream.Send(&pb.LeaseKeepAliveResponse{Header: &pb.ResponseHeader{RaftTerm: m.raftTerm}, TTL: m.ttl})
}

func (m *fakeEtcdServer) Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	m.logins.Add(1)
	time.Sleep(100 * time.Millisecond)
	if token := m.token.Load().(string); token != "" {
		return &pb.AuthenticateResponse{Token: token}, nil
	}
	return nil, rpctypes.ErrGRPCAuthFailed
}

// connect returns a cluster whose endpoints all lead to m. It logs in if m has a token.
func (m *fakeEtcdServer) connect(t *testing.T, endpoints ...string) *cluster {
	t.Helper()
	t.Setenv("ETCD_CLIENT_DEBUG", "error") // the client warns of each request that fails
	listener, server := bufconn.Listen(1<<16), grpc.NewServer()
	pb.RegisterKVServer(server, m)
	pb.RegisterLeaseServer(server, m)
	pb.RegisterAuthServer(server, m)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	config := clientv3.Config{Endpoints: endpoints, DialOptions: []grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, endpoint string) (net.Conn, error) {
			m.mu.Lock()
			m.dialled = append(m.dialled, endpoint)
			refuses := slices.Contains(m.down, endpoint)
			connectTime := m.connectTime
			m.mu.Unlock()
			if refuses {
				return nil, syscall.ECONNREFUSED
			}
			sleep.For(ctx, connectTime)
			return listener.DialContext(ctx)
		}),
	}}
	if m.token.Load() != nil {
		config.Username, config.Password = "user", "password"
	}
	client, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return newCluster(client, testTimeout)
}

func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

func wantErrorIs(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// keepAlive must fail if the answer comes from a deposed leader, or says that the lease is gone.
// Otherwise the holder would go on relying on the lock while the next holder has it.
func TestAnswerAboutALeaseCountsOnlyFromTheLatestLeader(t *testing.T) {
	for name, c := range map[string]struct {
		raftTerm           uint64
		ttl                int64
		keepAliveErr, left error
	}{
		"the same leader":  {raftTerm: 5, ttl: 1, keepAliveErr: nil, left: nil},
		"a later leader":   {raftTerm: 6, ttl: 30, keepAliveErr: nil, left: nil},
		"a deposed leader": {raftTerm: 4, ttl: 30, keepAliveErr: errStaleMember, left: errStaleMember},
		"no time left":     {raftTerm: 5, ttl: 0, keepAliveErr: rpctypes.ErrLeaseNotFound, left: nil},
		"no lease":         {raftTerm: 5, ttl: -1, keepAliveErr: rpctypes.ErrLeaseNotFound, left: nil},
	} {
		runInBubble(t, name, func(t *testing.T) {
			cluster := (&fakeEtcdServer{answer: answersInOrder(), raftTerm: c.raftTerm, ttl: c.ttl}).connect(t, "a")
			answered, err := cluster.keepAlive(t.Context(), 1, 5)
			wantErrorIs(t, "keepAlive", err, c.keepAliveErr)
			wantEqual(t, "its Raft term", answered, c.raftTerm)
			left, err := cluster.timeToLive(t.Context(), 1, 5)
			if wantErrorIs(t, "left", err, c.left); err == nil {
				wantEqual(t, "the rest", left, seconds(c.ttl))
			}
		})
	}
	runInBubble(t, "an error", func(t *testing.T) {
		denied := rpctypes.ErrGRPCPermissionDenied
		cluster := (&fakeEtcdServer{answer: answersInOrder(denied, denied)}).connect(t, "a")
		_, err := cluster.keepAlive(t.Context(), 1, 5)
		wantErrorIs(t, "keepAlive", err, rpctypes.ErrPermissionDenied)
		_, err = cluster.timeToLive(t.Context(), 1, 5)
		wantErrorIs(t, "left", err, rpctypes.ErrPermissionDenied)
	})
}

func TestKeepAliveIsTriedOnceAMinuteBehindAProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeEtcdServer{answer: answersInOrder(status.Error(codes.Canceled, context.Canceled.Error())), ttl: 30}
		cluster := m.connect(t, "a")
		for range 2 {
			_, err := cluster.keepAlive(t.Context(), 1, 0)
			wantErrorIs(t, "keepAlive", err, errNoKeepAlive)
			wantEqual(t, "requests", m.requests.Load(), 1)
			time.Sleep(40 * time.Second)
		}
		_, err := cluster.keepAlive(t.Context(), 1, 0)
		wantErrorIs(t, "keepAlive after a minute", err, nil)
	})
}

// An unanswered request can arrive late and create an entry. So txn must report it, even if a retry
// has succeeded, or nobody would remove that entry.
func TestTxnReportsWhetherARequestIsStillInFlight(t *testing.T) {
	for name, c := range map[string]struct {
		answers  []error
		want     error
		inFlight bool
	}{
		"answered":              {answers: nil, want: nil, inFlight: false},
		"refused":               {answers: []error{rpctypes.ErrGRPCPermissionDenied}, want: rpctypes.ErrPermissionDenied, inFlight: false},
		"timed out, then done":  {answers: []error{rpctypes.ErrGRPCTimeout}, want: nil, inFlight: true},
		"silence, then done":    {answers: []error{errSilence}, want: nil, inFlight: true},
		"silence, then refused": {answers: []error{errSilence, rpctypes.ErrGRPCLeaseNotFound}, want: rpctypes.ErrLeaseNotFound, inFlight: true},
		"cancelled by a proxy":  {answers: []error{status.Error(codes.Canceled, "cancelled")}, want: nil, inFlight: true},
		"too late for a proxy":  {answers: []error{status.Error(codes.DeadlineExceeded, "too late")}, want: nil, inFlight: true},
	} {
		runInBubble(t, name, func(t *testing.T) {
			_, inFlight, err := (&fakeEtcdServer{answer: answersInOrder(c.answers...)}).connect(t, "a", "b").txn(t.Context(), &pb.TxnRequest{})
			wantErrorIs(t, "txn", err, c.want)
			wantEqual(t, "whether it is in flight", inFlight, c.inFlight)
		})
	}
}

func TestRequestEndsWithinItsTimeout(t *testing.T) {
	always := func(err error) []error { return slices.Repeat([]error{err}, 20) }
	for name, c := range map[string]struct {
		endpoints []string
		answers   []error
		want      error
		requests  int64
		takes     time.Duration
	}{
		"the only member is silent": {endpoints: []string{"a"}, answers: always(errSilence), want: backend.ErrUnavailable, requests: 1, takes: testTimeout},
		"one of three is silent":    {endpoints: []string{"a", "b", "c"}, answers: []error{errSilence}, want: nil, requests: 2, takes: testTimeout / 10},
		"two of three are silent": {
			endpoints: []string{"a", "b", "c"}, answers: []error{errSilence, errSilence}, want: nil, requests: 3,
			takes: testTimeout / 4,
		},
		"all are silent": {
			endpoints: []string{"a", "b", "c"}, answers: always(errSilence), want: backend.ErrUnavailable, requests: 5,
			takes: testTimeout,
		},
		"none has a leader": {
			endpoints: []string{"a", "b", "c"}, answers: always(rpctypes.ErrGRPCNoLeader), want: backend.ErrUnavailable,
			requests: 6, takes: 0,
		},
		"the error lasts": {
			endpoints: []string{"a", "b", "c"}, answers: always(rpctypes.ErrGRPCNoSpace), want: backend.ErrFull,
			requests: 1, takes: 0,
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			m := &fakeEtcdServer{answer: answersInOrder(c.answers...)}
			cluster, began := m.connect(t, c.endpoints...), time.Now()
			_, _, err := cluster.txn(t.Context(), &pb.TxnRequest{})
			wantErrorIs(t, "txn", err, c.want)
			wantEqual(t, "its time", time.Since(began), c.takes)
			wantEqual(t, "requests", m.requests.Load(), c.requests)
		})
	}
}

// etcd's client logs each cancelled request. So a request must keep running for a while after its
// caller has given up.
func TestRequestOutlastsItsCaller(t *testing.T) {
	const patience = 10 * time.Millisecond
	for name, c := range map[string]struct{ answerAfter, endsAfter time.Duration }{
		"the answer is late":   {2 * patience, 2 * patience},
		"the member is silent": {time.Hour, abandonedRequestTimeout},
	} {
		runInBubble(t, name, func(t *testing.T) {
			ended := make(chan time.Time, 1)
			cluster := (&fakeEtcdServer{answer: func(ctx context.Context, _ int) error {
				defer func() { ended <- time.Now() }()
				return pauseFor(ctx, c.answerAfter)
			}}).connect(t, "a")
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			_, inFlight, err := cluster.txn(ctx, &pb.TxnRequest{})
			wantEqual(t, "whether it has failed in flight", err != nil && inFlight, true)
			wantEqual(t, "the caller's time", time.Since(began), patience)
			cluster.awaitRequests(t.Context())
			wantEqual(t, "the time until Close returns", time.Since(began), c.endsAfter)
			wantEqual(t, "the request's time", (<-ended).Sub(began), c.endsAfter)
		})
	}
}

func TestOnlyAFewRequestsOutlastTheirDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pending atomic.Int64
		cluster := (&fakeEtcdServer{answer: func(ctx context.Context, _ int) error {
			pending.Add(1)
			defer pending.Add(-1)
			return pauseFor(ctx, time.Hour)
		}}).connect(t, "a")
		for range 2 { // the second round checks that the first has freed its overdueSlots
			for range 3 * maxOverdueRequests {
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				cluster.txn(ctx, &pb.TxnRequest{})
				cancel()
			}
			synctest.Wait()
			wantEqual(t, "the requests at the member", pending.Load(), maxOverdueRequests)
			time.Sleep(abandonedRequestTimeout)
		}
	})
}

// clusterWithExpiredAuthToken returns a cluster whose requests are refused until it has logged in
// again.
func clusterWithExpiredAuthToken(t *testing.T) (*fakeEtcdServer, *cluster) {
	m := &fakeEtcdServer{answer: func(ctx context.Context, _ int) error {
		if !slices.Contains(metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC), "second") {
			return rpctypes.ErrGRPCInvalidAuthToken
		}
		return nil
	}}
	m.token.Store("first")
	c := m.connect(t, "a")
	m.token.Store("second")
	m.logins.Store(0)
	return m, c
}

func TestExpiredAuthTokenCausesOnlyOneLogin(t *testing.T) {
	for name, c := range map[string]struct {
		next string
		want error
	}{"the password holds": {"second", nil}, "the password has changed": {"", rpctypes.ErrAuthFailed}} {
		runInBubble(t, name, func(t *testing.T) {
			m, cluster := clusterWithExpiredAuthToken(t)
			m.token.Store(c.next)
			var wg sync.WaitGroup
			for range 20 {
				wg.Go(func() {
					_, _, err := cluster.txn(t.Context(), &pb.TxnRequest{})
					wantErrorIs(t, "txn", err, c.want)
				})
			}
			wg.Wait()
			wantEqual(t, "logins", m.logins.Load(), 1)
		})
	}
}

func TestWaitersDoNotCrowdOutARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := make(chan struct{}, 1)
		c := (&fakeEtcdServer{ttl: 10, answer: func(context.Context, int) error {
			server <- struct{}{}
			time.Sleep(5 * time.Millisecond)
			<-server
			return nil
		}}).connect(t, "a")
		ofSession := limit.Adaptive(100*time.Millisecond, 5*time.Second, backend.ErrUnavailable)
		var waiters sync.WaitGroup
		defer waiters.Wait()
		for range 1000 {
			waiters.Go(func() {
				_, err := c.keepAlive(limit.WithPolls(t.Context(), ofSession), 1, 0)
				wantErrorIs(t, "a waiter", err, nil)
			})
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.keepAlive(ctx, 2, 0)
		wantErrorIs(t, "the holder", err, nil)
	})
}

// delayedReader is a channel whose reply is still waiting for a processor at the deadline.
type delayedReader struct{ grpc.ClientConnInterface }

func (delayedReader) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	deadline, _ := ctx.Deadline()
	time.Sleep(time.Until(deadline))
	runtime.Gosched()
	return status.FromContextError(ctx.Err()).Err()
}

func TestMemberIsNotSilentWhileItsReplyWaitsForAProcessor(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		c := (&fakeEtcdServer{answer: answersInOrder()}).connect(t, "a", "b", "c")
		tries := 0
		err := c.ask(t.Context(), func(ctx context.Context, conn grpc.ClientConnInterface) error {
			tries++
			detached := conn.(detachedConn)
			detached.ClientConnInterface = delayedReader{}
			return detached.Invoke(ctx, pb.KV_Txn_FullMethodName, nil, nil)
		})
		if err != nil || tries != 1 {
			t.Errorf("got %v after %d tries, want the reply to the first", err, tries)
		}
	})
}

// pauseFor imitates a request that takes the time d.
func pauseFor(ctx context.Context, d time.Duration) error {
	if !sleep.For(ctx, d) {
		return ctx.Err()
	}
	return nil
}
