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

// withDeadlineOf returns a child of longer that is cancelled when ctx has ended at its deadline. It has no timer of
// its own, since that could fire first and fail a request whose caller still waits.
func withDeadlineOf(ctx, longer context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); !ok {
		return longer, func() {}
	}
	limited, cancel := context.WithCancel(longer)
	stop := context.AfterFunc(ctx, func() {
		if ctx.Err() == context.DeadlineExceeded {
			cancel()
		}
	})
	return limited, func() {
		stop()
		cancel()
	}
}

// leaveToFinish calls send on another goroutine, with a context from Outlast, and waits for it until ctx ends. It
// returns an error if ctx has ended by then, even if send has finished too, since the caller may have left.
func leaveToFinish(ctx context.Context, calls *inflight.Counter, send func(context.Context)) error {
	done := make(chan struct{})
	spawn(calls, func() {
		defer close(done)
		longer, cancel := Outlast(ctx)
		defer cancel()
		send(longer)
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return &abandoned{done, err}
	}
	return nil
}
