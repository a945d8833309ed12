package client

// A request is left to finish when its context ends. Our own code ends contexts all the time while nothing is wrong:
// a quorum stops waiting on its slowest node, a semaphore has got another slot, Unlock meets a renewal. Stopping
// such a request would cost its connection, and go-redis logs each dial that is cancelled.
//
// So the call returns at once, with an error that Abandoned recognizes, and the request goes on for finishWithin.
// Drain waits for it, and so does the next call of its owner, which can therefore undo it.
//
// The exception is a call with a lazy context on the dedicated connection: see pipeliner.do.

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/internal/inflight"
)

// finishWithin is how long a request may go on after its context has ended. It covers a round trip to any healthy
// server, and leaves a release that waits for the request half of its second.
const finishWithin = 500 * time.Millisecond

// Outlast returns a context for go-redis that has the values of ctx and no deadline, and ends finishWithin after
// ctx. go-redis then stops connecting and retrying; a read ends by the client's own time-out. The caller must
// cancel the context.
func Outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(finishWithin, cancel) })
	return longer, func() {
		stop()
		cancel()
	}
}

// leaveToFinish calls send on another goroutine, and waits for it until ctx ends. It returns an error if ctx has
// ended by then, even if send has finished too, since the caller may have left.
//
// The context of send has the values of ctx and no deadline. It ends when ctx has been over for the time that
// grace returns.
func leaveToFinish(ctx context.Context, calls *inflight.Counter, grace func(ended context.Context) time.Duration, send func(context.Context)) error {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	spawn(calls, func() {
		defer close(done)
		defer cancel()
		send(longer)
	})
	select {
	case <-done:
	case <-ctx.Done():
		time.AfterFunc(grace(ctx), cancel)
	}
	if err := ctx.Err(); err != nil {
		return &abandoned{done, err}
	}
	return nil
}

// fullGrace lets a request finish, however its context has ended.
func fullGrace(context.Context) time.Duration { return finishWithin }

// graceUnlessTimedOut lets a request finish, unless its context has ended at its deadline.
func graceUnlessTimedOut(ended context.Context) time.Duration {
	if _, ok := ended.Deadline(); ok && ended.Err() == context.DeadlineExceeded {
		return 0
	}
	return finishWithin
}
