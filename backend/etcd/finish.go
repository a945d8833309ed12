package etcd

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/distmutex/distmutex/internal/sleep"
)

// abandonedRequestTimeout is how long a request may run, counted from its start, if its caller has
// given up. Requests are allowed to finish because etcd's client logs a warning for each cancelled
// request.
const abandonedRequestTimeout = time.Second

// maxOverdueRequests limits the number of requests that keep running after their callers'
// deadlines. A healthy program has only a few. Without the limit, every call to an overloaded etcd
// would leave such a request behind, and renewals would have to wait for them all.
const maxOverdueRequests = 8

// detachedConn wraps a gRPC channel, so that a request keeps running when its caller gives up. To
// the caller it looks like any other unanswered request, and is undone in the same way: see
// attempt.
type detachedConn struct {
	grpc.ClientConnInterface
	cluster  *cluster
	deadline time.Time // no request runs past this time
}

// Invoke returns at the latest when ctx ends, but the request may keep running. So after an error,
// the request may still write to reply.
func (c detachedConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if err := ctx.Err(); err != nil {
		return status.FromContextError(err).Err()
	}
	began := time.Now()
	own, cancel := sleep.WithYieldingDeadline(context.WithoutCancel(ctx), c.deadline)
	done := make(chan error, 1)
	// Go can't fail, since this counter is never closed.
	c.cluster.running.Go(func() {
		defer cancel()
		// Cancel the request when the etcd client is closed. Otherwise the closed client would keep
		// retrying it.
		defer context.AfterFunc(c.cluster.client.Ctx(), cancel)()
		done <- c.ClientConnInterface.Invoke(own, method, req, reply, opts...)
	})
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
	return abandonedError{status.FromContextError(ctx.Err()).Err(), own.Done()}
}

// abandonedError is the error of a request whose caller has given up.
type abandonedError struct {
	error
	ended <-chan struct{} // closed when the request has ended
}

func (e abandonedError) Unwrap() error { return e.error }

// admitOverdueRequest reports whether one more request may keep running after its caller's
// deadline. If so, the request occupies one of the overdueSlots until its context ends.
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
