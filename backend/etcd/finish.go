package etcd

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// finishWithin is the time, counted from its start, for which a request may go on without its caller.
// etcd's client logs a warning for each request that is cancelled.
const finishWithin = time.Second

// maxOverdueRequests limits the requests that go on after their callers' deadlines. A healthy program has a
// few. When etcd is behind, every call would leave one, and renewals would queue behind them all.
const maxOverdueRequests = 8

// finishingConn is a channel whose requests outlast a caller that gives up. To that caller they are
// requests without an answer, which an attempt undoes as usual.
type finishingConn struct {
	grpc.ClientConnInterface
	cluster  *cluster
	deadline time.Time // ends the requests in any case
}

// Invoke returns when ctx ends. After an error, reply may still be written to.
func (c finishingConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if err := ctx.Err(); err != nil {
		return status.FromContextError(err).Err()
	}
	began := time.Now()
	own, cancel := context.WithDeadline(context.WithoutCancel(ctx), c.deadline)
	done := make(chan error, 1)
	c.cluster.running.Begin() // it is never closed
	go func() {
		defer c.cluster.running.End()
		defer cancel()
		defer context.AfterFunc(c.cluster.client.Ctx(), cancel)() // a closed client would repeat the request
		done <- c.ClientConnInterface.Invoke(own, method, req, reply, opts...)
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	mayFinish := ctx.Err() == context.Canceled || c.cluster.admitOverdue(own)
	if rest := finishWithin - time.Since(began); rest > 0 && mayFinish {
		time.AfterFunc(rest, cancel)
	} else {
		cancel()
	}
	return status.FromContextError(ctx.Err()).Err()
}

// admitOverdue reports whether there is room for another overdue request. If so, the request counts
// until its context ends.
func (c *cluster) admitOverdue(request context.Context) bool {
	select {
	case c.overdue <- struct{}{}:
		context.AfterFunc(request, func() { <-c.overdue })
		return true
	default:
		return false
	}
}

// awaitRequests gives the requests of callers that have given up their time. Closing the client would
// cancel them. It does not wait longer for other callers' requests.
func (c *cluster) awaitRequests(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, finishWithin)
	defer cancel()
	c.running.Wait(ctx)
}
