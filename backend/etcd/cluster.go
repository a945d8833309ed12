package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/inflight"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/internal/sleep"
)

// cluster sends individual requests to etcd. It calls the gRPC services directly on the client's
// connection. The client's own methods are unsuitable: they block until there is a connection, hide
// why connecting fails, and repeat requests without telling their caller.
type cluster struct {
	client  *clientv3.Client
	timeout time.Duration
	links   *linkSelector
	watcher *watcher

	nextLogin atomic.Pointer[login] // see loginConn

	// running counts the requests in flight, including those whose callers have given up.
	running inflight.Counter

	// overdueSlots is a semaphore for the requests that keep running after their callers'
	// deadlines.
	overdueSlots chan struct{}

	keepAlives keepAliveBreaker
	roundTrip  atomic.Int64 // the time.Duration of the last try that was answered
}

func newCluster(client *clientv3.Client, timeout time.Duration) *cluster {
	links := newLinkSelector(client)
	c := &cluster{
		client:       client,
		timeout:      timeout,
		links:        links,
		watcher:      newWatcher(links, timeout),
		overdueSlots: make(chan struct{}, maxOverdueRequests),
		keepAlives:   keepAliveBreaker{timeout: timeout},
	}
	c.nextLogin.Store(newLogin())
	return c
}

// requestFunc sends one request on conn.
type requestFunc func(ctx context.Context, conn grpc.ClientConnInterface) error

// answeredBy says which members of the cluster can answer a request.
type answeredBy int

const (
	anyMember  answeredBy = iota
	onlyLeader            // other members forward the request to the leader
)

// ask sends a request that any member can answer.
func (c *cluster) ask(ctx context.Context, send requestFunc) error {
	return withLimiterSlot(ctx, func() error { return c.askMembers(ctx, anyMember, send) })
}

// askLeader is like ask, but for a keep-alive, which only the leader answers. It returns
// errNoKeepAlive behind etcd's gRPC proxy, or if the leader is stalled.
func (c *cluster) askLeader(ctx context.Context, send requestFunc) error {
	return withLimiterSlot(ctx, func() error {
		if !c.keepAlives.admit() {
			return errNoKeepAlive
		}
		roundTrip := time.Duration(c.roundTrip.Load())
		stalledAt := time.Now().Add(c.keepAlives.silenceLimit(ctx, roundTrip))
		limited, cancel := sleep.WithYieldingDeadline(ctx, stalledAt)
		defer cancel()
		err := c.askMembers(limited, onlyLeader, send)
		switch {
		case err == nil || isLeaseGone(err):
			c.keepAlives.reset()
		case errors.Is(err, errNoKeepAlive):
			c.keepAlives.blockFor(proxyBlockTime)
		case !time.Now().Before(stalledAt):
			c.keepAlives.blockFor(c.timeout)
			return errNoKeepAlive
		}
		return err
	})
}

// withLimiterSlot calls ask. If the request belongs to a Wait, withLimiterSlot first waits for a
// slot in the session's limiter, where renewals have priority.
func withLimiterSlot(ctx context.Context, ask func() error) error {
	slot, err := limit.EnterPoll(ctx)
	if err != nil {
		return err
	}
	defer slot.Leave()
	err = ask()
	if err == nil {
		slot.Answered()
	}
	return err
}

// askMembers repeats a request until an etcd member answers. The client uses its endpoints in turn,
// including any member that is frozen or cut off. Without the repeats, a call that needs several
// requests would always reach that member, and fail.
func (c *cluster) askMembers(ctx context.Context, by answeredBy, send requestFunc) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if c.client.Ctx().Err() != nil { // fail now: a closed client would keep retrying for seconds
		return errClosed
	}
	ctx = clientv3.WithRequireLeader(ctx) // a member that is cut off refuses at once
	tries := 1
	limit := c.timeout
	if n := len(c.client.Endpoints()); n > 1 {
		tries = 2 * n
		limit = c.timeout / 10
	}
	var refusal error // returned only if no other member serves the request
	for deadline := time.Now().Add(c.timeout); ; tries-- {
		silent, err := c.try(ctx, min(limit, time.Until(deadline)), by, send)
		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case c.client.Ctx().Err() != nil:
			return errClosed
		case !errors.Is(err, backend.ErrUnavailable):
			return err
		case silent:
			err = backend.Unavailable(fmt.Errorf("no answer within %v", c.timeout))
			limit = limit * 3 / 2 // wait longer next time, since the whole cluster may be slow
		case refusal == nil:
			refusal = fixedTokenError(c.client.Token, err)
		}
		if tries == 1 || !time.Now().Before(deadline) {
			return cmp.Or(refusal, c.addHandshakeAdvice(err))
		}
	}
}

// try sends a request once, and switches away from the link if the link failed. silent reports that
// the limit or ctx ended before an answer came.
func (c *cluster) try(ctx context.Context, limit time.Duration, by answeredBy, send requestFunc) (silent bool, err error) {
	l := c.links.take()
	defer c.links.giveBack(l)
	began := time.Now()
	answers := l.answers.Load()
	end := began.Add(limit)
	ctx, cancel := sleep.WithYieldingDeadline(ctx, end)
	defer cancel()
	err = classifyError(send(ctx, c.connForRequest(l, by, end)))
	deadline, _ := ctx.Deadline()
	// Check the time as well as ctx.Err, since the server can report the deadline before ctx has
	// ended.
	silent = ctx.Err() != nil || !time.Now().Before(deadline)
	switch {
	case !errors.Is(err, backend.ErrUnavailable):
		l.answers.Add(1)
		c.roundTrip.Store(int64(time.Since(began)))
	case !silent:
		c.links.abandon(l)
	// If a request that only the leader can answer gets no reply, the connection may still be fine.
	// Don't redial, since the new connection might lead to the unresponsive leader itself.
	case by == onlyLeader:
	case time.Since(began) >= c.timeout/10 && l.answers.Load() == answers:
		c.links.redial(l)
	}
	return silent, err
}

// connForRequest returns the channel for a request on l that has to end by the deadline.
func (c *cluster) connForRequest(l *link, by answeredBy, deadline time.Time) grpc.ClientConnInterface {
	var conn grpc.ClientConnInterface = l.conn
	if c.client.Username != "" {
		conn = loginConn{conn, &c.nextLogin}
	}
	if by == onlyLeader {
		conn = keepAliveConn{conn}
	}
	return detachedConn{conn, c, deadline}
}

// txn sends a transaction, perhaps more than once. inFlight is true if any of those requests got no
// answer. Such a request may have taken effect already, or may do so later.
func (c *cluster) txn(ctx context.Context, req *pb.TxnRequest) (resp *pb.TxnResponse, inFlight bool, err error) {
	// Detect hidden retries: even on the bare connection, etcd's client resends a request that a
	// member or a proxy has cancelled.
	var cancelled atomic.Bool
	watchCopies := grpc.OnFinish(func(err error) {
		if code := status.Code(err); code == codes.Canceled || code == codes.DeadlineExceeded {
			cancelled.Store(true)
		}
	})
	err = c.ask(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		resp, err = pb.NewKVClient(conn).Txn(ctx, req, watchCopies)
		inFlight = inFlight || mayStillArrive(rpctypes.Error(err))
		return err
	})
	return resp, inFlight || cancelled.Load(), err
}

// grantLease makes an etcd lease that lasts at least ttl from now.
func (c *cluster) grantLease(ctx context.Context, ttl seconds) (id leaseID, err error) {
	err = c.ask(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		resp, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(ttl)})
		id = leaseID(resp.GetID())
		return err
	})
	if errors.Is(err, backend.ErrFull) {
		// A full cluster grants no new etcd leases, so keep-alives are the only way to renew. Stop
		// blocking them.
		c.keepAlives.reset()
	}
	return id, err
}

// revokeLease ends an etcd lease. That deletes its keys, and makes every later write with it fail.
func (c *cluster) revokeLease(ctx context.Context, id leaseID) error {
	err := c.ask(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		_, err := pb.NewLeaseClient(conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: int64(id)})
		return err
	})
	if isLeaseGone(err) {
		return nil
	}
	return err
}

// The leader answers timeToLive and keepAlive from its memory, without consensus. A former leader
// that was frozen or cut off still answers after a new leader was elected. So both methods accept
// an answer only if its Raft term is at least raftTerm, the term of a transaction that was sent
// during the same call. An election after that transaction is harmless, since the new leader
// restarts the lease's TTL by itself.

// timeToLive returns the remaining time of an etcd lease, rounded down. It is negative if the lease
// is gone.
func (c *cluster) timeToLive(ctx context.Context, id leaseID, raftTerm uint64) (left seconds, err error) {
	err = c.ask(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		resp, err := pb.NewLeaseClient(conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: int64(id)})
		if err == nil && resp.GetHeader().GetRaftTerm() < raftTerm {
			return errStaleMember
		}
		left = seconds(resp.GetTTL())
		return err
	})
	return left, err
}

// keepAlive starts an etcd lease anew, and returns the Raft term of the answer. The error is
// rpctypes.ErrLeaseNotFound if the lease has run out, and errNoKeepAlive behind etcd's gRPC proxy
// or while the leader is stalled.
//
// The gRPC method is a stream, but keepAlive calls it like a unary method: it sends one message,
// and ends the stream. That looks the same on the wire, and avoids the login that the client makes
// for each stream.
//
// The proxy ends such a stream at once, without an answer. An open stream would be no better: the
// proxy would keep the lease alive by itself, and answer up to a third of the term later.
func (c *cluster) keepAlive(ctx context.Context, id leaseID, raftTerm uint64) (answered uint64, err error) {
	if c.keepAlives.blocks() {
		return 0, errNoKeepAlive
	}
	err = c.askLeader(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		resp := new(pb.LeaseKeepAliveResponse)
		err := conn.Invoke(ctx, pb.Lease_LeaseKeepAlive_FullMethodName, &pb.LeaseKeepAliveRequest{ID: int64(id)}, resp)
		if err != nil {
			return err
		}
		answered = resp.GetHeader().GetRaftTerm()
		switch {
		case answered < raftTerm:
			return errStaleMember
		case resp.TTL <= 0:
			return rpctypes.ErrGRPCLeaseNotFound
		}
		return nil
	})
	return answered, err
}

// keepAliveConn wraps a gRPC channel for sending keep-alives.
type keepAliveConn struct{ grpc.ClientConnInterface }

// Invoke sends a keep-alive. If the other side cancels it, as etcd's gRPC proxy does, Invoke keeps
// the client from repeating the request, and returns errNoKeepAlive.
func (c keepAliveConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	call, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopRepeats := grpc.OnFinish(func(err error) {
		if status.Convert(err).Message() == context.Canceled.Error() {
			cancel(errNoKeepAlive) // no effect if the cancellation was our own
		}
	})
	err := c.ClientConnInterface.Invoke(call, method, req, reply, append(opts, stopRepeats)...)
	if errors.Is(context.Cause(call), errNoKeepAlive) {
		return errNoKeepAlive
	}
	return err
}
