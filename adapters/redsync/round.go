package redsync

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/adapters/redsync/redis"
)

// stragglerWait is how long a call waits for the remaining servers once its result is certain. The
// wait lets all healthy servers execute the request before the call returns, as in the original
// library, so that the process may then exit.
const stragglerWait = 50 * time.Millisecond

// round is one request to each server.
type round struct {
	send     func(redis.Conn, *requestQueue) answer
	settled  func(answers) bool // whether the result is certain
	failFast bool               // the call does not wait for stragglers

	// isRelease marks a release. A release is always sent, no matter how long it has had to wait in
	// its requestQueue.
	isRelease bool
}

// runRound sends a request to each server, and collects the answers. It calls cancel, which ends
// ctx, once stragglers have had time to finish.
func (c *claim) runRound(ctx context.Context, cancel context.CancelFunc, r round) answers {
	type arrival struct {
		node   int
		answer answer
	}
	arrivals := make(chan arrival, len(c.queues))
	for i := range c.queues {
		c.queues[i].start(ctx, r, func(a answer) { arrivals <- arrival{i, a} })
	}

	got := make(answers, len(c.queues))
	defer func() {
		if got.count(votePending) == 0 {
			cancel()
		} else {
			time.AfterFunc(plainlock.ReleaseTime, cancel)
		}
	}()
	for !r.settled(got) {
		a := <-arrivals
		got[a.node] = a.answer
	}
	if r.failFast || c.onlyLaggardsLeft(got) {
		return got
	}

	tooLate := time.After(stragglerWait)
	for !c.onlyLaggardsLeft(got) {
		select {
		case a := <-arrivals:
			got[a.node] = a.answer
		case <-tooLate:
			for i, a := range got {
				if a.vote == votePending {
					c.queues[i].node.lagging.Store(true)
				}
			}
			return got
		}
	}
	return got
}

func (c *claim) onlyLaggardsLeft(got answers) bool {
	for i, a := range got {
		if a.vote == votePending && !c.queues[i].node.lagging.Load() {
			return false
		}
	}
	return true
}

// requestQueue sends the requests of one claim to one server, one at a time and in order. A call
// may return before a slow server has answered. Without the queue, a release could then overtake
// the request that sets the key, or arrive late and delete the next grant.
type requestQueue struct {
	node *node

	// mayDelete is true if the claim may delete the key on this server. That takes two conditions:
	// the claim may have set the key there, and no other holder can have set it to the same value.
	// Only the running request accesses the field.
	mayDelete bool

	lastDone atomic.Value // a channel that is closed when the latest request has ended; nil before the first
}

// start sends a request in the background, and calls report once.
func (l *requestQueue) start(ctx context.Context, r round, report func(answer)) {
	done := make(chan struct{})
	before, _ := l.lastDone.Swap(done).(chan struct{})

	go func() {
		defer close(done)
		if awaitTurn(ctx, before) {
			report(l.send(ctx, r))
			return
		}
		report(failedAnswer(ctx.Err()))
		<-before
		if r.isRelease {
			ctx, cancel := plainlock.ForRelease(ctx)
			defer cancel()
			l.send(ctx, r)
		}
	}()
}

func awaitTurn(ctx context.Context, before <-chan struct{}) bool {
	if before == nil {
		return true
	}
	select {
	case <-before:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

func (l *requestQueue) send(ctx context.Context, r round) answer {
	began := time.Now()
	conn, err := l.node.pool.Get(ctx)
	if err != nil {
		l.node.lagging.Store(true)
		return failedAnswer(err)
	}
	defer conn.Close()
	a := r.send(conn, l)
	if a.vote != voteSkipped {
		l.node.lagging.Store(a.vote == voteFailed || time.Since(began) > stragglerWait)
		l.node.isDown.Store(a.vote == voteFailed && !errors.Is(a.err, plainlock.ErrPaused))
	}
	return a
}
