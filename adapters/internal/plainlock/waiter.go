// Package plainlock has what the adapters redsync and redislock share on the protocol of their
// originals: a key with a value and an expiry, for which waiters poll.
package plainlock

import (
	"context"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/sleep"
)

// Waiter spends the pauses between the tries of one call, and makes an early try when it hears of a
// release. Its methods are for one goroutine.
//
// A lock that an early try has won must be released without an announcement. Otherwise woken waiters
// would pass it among themselves, and a process with the original library would never find it free.
type Waiter struct {
	Keys    []string
	Servers []goredis.Scripter // nil for a server that another kind of client reaches

	member *queueMember // nil until the first pause, and if no server can be heard
}

// Pause waits for d or the end of ctx. It returns true as soon as a call of early has won the lock.
// After false, the caller either tries or calls Close.
//
// Among the waiters with the same keys and clients, one calls early when the subscription begins, and
// one for each release. A waiter does that for one release of each pause, so a busy lock at most doubles its tries.
func (w *Waiter) Pause(ctx context.Context, d time.Duration, early func() bool) (won bool) {
	if ctx.Err() != nil {
		return false
	}
	if w.member == nil {
		w.member = w.join()
	}
	if w.member == nil {
		sleep.For(ctx, d)
		return false
	}

	timer := time.NewTimer(sleep.Later(d))
	defer timer.Stop()
	ready := true
	for ctx.Err() == nil {
		waiterQueues.setReady(w.member, ready)
		select {
		case <-ctx.Done():
		case <-timer.C:
			waiterQueues.endPause(w.member, false)
			return false
		case reason := <-w.member.turn:
			if early() {
				waiterQueues.endPause(w.member, true)
				return true
			}
			ready = reason != hintReleased
		}
	}
	return false
}

// join returns nil if no server can be heard.
func (w *Waiter) join() *queueMember {
	clients := make([]goredis.UniversalClient, len(w.Servers))
	for i, server := range w.Servers {
		clients[i] = clientForSubscribing(server, w.Keys[0])
	}
	if !slices.ContainsFunc(clients, func(c goredis.UniversalClient) bool { return c != nil }) {
		return nil
	}
	return waiterQueues.join(clients, w.Keys)
}

// Close ends the wait.
func (w *Waiter) Close() {
	if w.member != nil {
		waiterQueues.leave(w.member)
		w.member = nil
	}
}
