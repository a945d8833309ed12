package etcd_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// interceptor counts and disturbs the messages of one client. Unlike faultnet it knows the
// protocol, so it can target one particular request.
type interceptor struct {
	client                *clientv3.Client
	writes, otherRequests atomic.Int64

	// delayWrite makes the next write transaction fail, and saves it for deliverDelayed.
	delayWrite atomic.Bool

	// loseReply makes the next write transaction take effect but return an error.
	loseReply atomic.Bool

	// cancelWrite is like delayWrite, but fails with the code Canceled, after which etcd's client
	// resends the transaction by itself.
	cancelWrite atomic.Bool

	// loseFirstReplies is like loseReply, but applies to the first copy of every write transaction.
	loseFirstReplies atomic.Bool

	lastLost atomic.Pointer[pb.TxnRequest]

	// delayRevoke makes the next revocation of an etcd lease fail, and saves the lease's ID in
	// delayedRevokeID.
	delayRevoke atomic.Bool

	delayedRevokeID atomic.Int64

	// streams counts the streams that were opened. The first silentStreams of them drop all that is
	// sent.
	streams, silentStreams atomic.Int64

	dropKeepAlive atomic.Bool // the next keep-alive fails without reaching the server

	// imitateProxy makes keep-alive requests fail as cancelled, as they do behind etcd's gRPC
	// proxy.
	imitateProxy atomic.Bool

	mu          sync.Mutex
	delayed     []*pb.TxnRequest
	receiveHook func(message any) // may modify each received message
}

func newInterceptor(t testing.TB, endpoints []string) *interceptor {
	p := new(interceptor)
	p.client = etcdtest.Connect(t, clientv3.Config{Endpoints: endpoints, DialOptions: []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(p.interceptCall), grpc.WithChainStreamInterceptor(p.interceptStream),
	}})
	return p
}

var errConnectionBroken = status.Error(codes.Unavailable, "the connection broke")

func (p *interceptor) interceptCall(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	txn, _ := req.(*pb.TxnRequest)
	changes := slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil })
	if changes || method == pb.Lease_LeaseGrant_FullMethodName || method == pb.Lease_LeaseRevoke_FullMethodName {
		p.writes.Add(1)
	} else {
		p.otherRequests.Add(1)
	}
	if changes && p.delayWrite.Swap(false) {
		p.holdBack(txn)
		return errConnectionBroken
	}
	if changes && p.cancelWrite.Swap(false) {
		p.holdBack(txn)
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		return invoke(cancelled, method, req, reply, conn, opts...)
	}
	if revoke, ok := req.(*pb.LeaseRevokeRequest); ok && p.delayRevoke.Swap(false) {
		p.delayedRevokeID.Store(revoke.ID)
		return errConnectionBroken
	}
	if method == pb.Lease_LeaseKeepAlive_FullMethodName && p.dropKeepAlive.Swap(false) {
		return errConnectionBroken
	}
	if method == pb.Lease_LeaseKeepAlive_FullMethodName && p.imitateProxy.Load() {
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		return invoke(cancelled, method, req, reply, conn, opts...)
	}
	err := invoke(ctx, method, req, reply, conn, opts...)
	p.receive(reply, err)
	if err == nil && changes && (p.loseReply.Swap(false) || p.loseFirstReplies.Load() && p.lastLost.Swap(txn) != txn) {
		return errConnectionBroken
	}
	return err
}

func (p *interceptor) holdBack(txn *pb.TxnRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delayed = append(p.delayed, txn)
}

// deliverDelayed sends the transactions that were kept back.
func (p *interceptor) deliverDelayed(t testing.TB) {
	t.Helper()
	p.mu.Lock()
	delayed := p.delayed
	p.delayed = nil
	p.mu.Unlock()
	if len(delayed) == 0 {
		t.Fatal("no request was kept back")
	}
	for _, txn := range delayed {
		if _, err := pb.NewKVClient(p.client.ActiveConnection()).Txn(t.Context(), txn); status.Code(err) != codes.NotFound {
			must(t, err)
		}
	}
}

func (p *interceptor) onReceive(f func(message any)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.receiveHook = f
}

func (p *interceptor) interceptStream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := open(ctx, desc, conn, method, opts...)
	return &interceptedStream{s, p, p.streams.Add(1)}, err
}

type interceptedStream struct {
	grpc.ClientStream
	interceptor *interceptor
	number      int64
}

func (s *interceptedStream) SendMsg(m any) error {
	s.interceptor.otherRequests.Add(1)
	if s.number <= s.interceptor.silentStreams.Load() {
		return nil
	}
	return s.ClientStream.SendMsg(m)
}

func (s *interceptedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	s.interceptor.receive(m, err)
	return err
}

func (p *interceptor) receive(m any, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && p.receiveHook != nil {
		p.receiveHook(m)
	}
}
