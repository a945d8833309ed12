package etcd

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// abandonedRequestTimeout is how long a request may run, counted from its start, if its caller has
// given up. Requests are allowed to finish because etcd's client logs a warning for each cancelled
// request.
const abandonedRequestTimeout = time.Second

// maxOverdueRequests limits the requests that keep running after their callers' deadlines. A
// healthy program has only a few. When etcd is overloaded, every call would leave such a request,
// and renewals would queue behind them all.
const maxOverdueRequests = 8

// detachedConn wraps a gRPC channel, so that a request keeps running when its caller gives up. The
// caller sees a request without an answer, which its attempt undoes as usual.
type detachedConn struct {
	grpc.ClientConnInterface
	cluster  *cluster
	deadline time.Time // no request runs past this time
}

// Invoke returns when ctx ends. After an error, reply may still be written to.
func (c detachedConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if err := ctx.Err(); err != nil {
		return status.FromContextError(err).Err()
	}
	began := time.Now()
	own, cancel := context.WithDeadline(context.WithoutCancel(ctx), c.deadline)
	done := make(chan error, 1)
	// Begin can't fail, since this counter is never closed.
	c.cluster.running.Begin()
	go func() {
		defer c.cluster.running.End()
		defer cancel()
		// Cancel the request when the client closes, since a closed client would repeat it.
		defer context.AfterFunc(c.cluster.client.Ctx(), cancel)()
		done <- c.ClientConnInterface.Invoke(own, method, req, reply, opts...)
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	mayFinish := ctx.Err() == context.Canceled || c.cluster.admitOverdueRequest(own)
	if rest := abandonedRequestTimeout - time.Since(began); rest > 0 && mayFinish {
		time.AfterFunc(rest, cancel)
	} else {
		cancel()
	}
	return status.FromContextError(ctx.Err()).Err()
}

// admitOverdueRequest reports whether there is room for another overdue request. If so, the request
// counts until its context ends.
func (c *cluster) admitOverdueRequest(request context.Context) bool {
	select {
	case c.overdueSlots <- struct{}{}:
		context.AfterFunc(request, func() { <-c.overdueSlots })
		return true
	default:
		return false
	}
}

// awaitRequests lets the requests of callers that have given up finish, since closing the client
// would cancel them. It waits for at most abandonedRequestTimeout, even if other requests are still
// running.
func (c *cluster) awaitRequests(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, abandonedRequestTimeout)
	defer cancel()
	c.running.Wait(ctx)
}
