// Package plainlock has what the adapters redsync and redislock share on the protocol of their
// originals: a key with a value and an expiry, for which waiters poll.
package plainlock

import (
	"context"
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

	watch *watch // nil until the first pause
}

// Pause waits for d or the end of ctx. It returns true as soon as a call of early has won the lock.
//
// It calls early when the subscription begins, since a release may have come before that, and for the
// first release of each pause. So a busy lock at most doubles a waiter's tries.
func (w *Waiter) Pause(ctx context.Context, d time.Duration, early func() bool) (won bool) {
	if ctx.Err() != nil {
		return false
	}
	if w.watch == nil {
		w.watch = startWatch(w.Servers, w.Keys)
	}
	timer := time.NewTimer(sleep.Later(d))
	defer timer.Stop()
	released := w.watch.released.reached
	for {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			w.watch.released.reset() // the caller's next try sees those releases
			return false
		case <-w.watch.subscribed.reached:
		case <-released:
			released = nil
		}
		if early() {
			return true
		}
	}
}

// Close ends the waiter's subscriptions.
func (w *Waiter) Close() {
	if w.watch != nil {
		w.watch.stop()
	}
}
