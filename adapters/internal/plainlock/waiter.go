// Package plainlock contains the code that the redsync and redislock adapters share for the
// protocol of the original libraries. In that protocol a lock is a key with a value and an expiry,
// and waiters poll.
package plainlock

import (
	"context"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/sleep"
)

// Waiter sleeps between the tries of one call, and makes an early try when it hears of a release.
// It is not safe for concurrent use.
//
// A lock that an early try has won must be released without an announcement. Otherwise woken
// waiters would pass it among themselves, and a process with the original library would never find
// it free.
type Waiter struct {
	Keys []string

	// Servers holds the go-redis 9 client of each server, or nil for a server that is reached
	// through another kind of client.
	Servers []goredis.Scripter

	// member is nil until the first pause, and stays nil if no server allows a subscription.
	member *queueMember
}

// Pause waits until d has passed or ctx ends. It returns true as soon as a call of early has won
// the lock. If it returns false, the caller must either try for the lock or call Close.
//
// Among the waiters with the same keys and clients, one waiter calls early when the subscription
// begins, and one after each release. A waiter reacts to at most one release per pause, so a busy
// lock at most doubles its tries.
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

// join adds the waiter to the queues of its keys. It returns nil if it can't subscribe on any
// server.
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
