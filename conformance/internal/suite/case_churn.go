package suite

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// These cases find a counter that wraps, a record that grows with each write, a log whose
// compaction loses a lease, and a pool that loses its connections.
var churnChecks = []check{
	{"churn/holds", lawTokens, "Each of thousands of holds of one key excludes others, and has a larger token than the one before.", runWithinAllowance, churnHolds},
	{"churn/renewals", lawValidity, "A lease stays its holder's through thousands of renewals, and one Release frees it.", runWithinAllowance, churnRenewals},
	{"churn/cancels", lawPromptCancel, "A client still works after hundreds of its calls were cancelled in flight.", needNothing, churnCancels},
}

// churnTimeLimit is the longest time that a case spends writing to one key.
const churnTimeLimit = 2 * time.Second

func churnHolds(t *trial) {
	l := newLoad(t, largeLoadSize/2, churnTimeLimit) // half, since each hold takes two writes
	clients := []backend.Backend{t.b, t.peer}
	var last backend.Token
	for round, ok := l.next(); ok; round, ok = l.next() {
		turn := round / 8 // switch clients rarely, since a client may cache its last holds
		mine, other := clients[turn%2], clients[(turn+1)%2]
		held, err := t.acquireWhenFree(mine, t.key)
		if l.stopIfOverloaded(err) {
			break
		}
		t.wantGranted(fmt.Sprintf("Acquire of a key that was released after hold %d", round), err)
		t.wantLaterToken(held.Token, last)
		last = held.Token
		t.relyOn(held)
		if !l.wantRefused(other, held, fmt.Sprint("in hold ", round+1, " of one key")) {
			break
		}
		if !l.mustSucceed("Release by the holder", round, func() error { return t.tryRelease(mine, held) }) {
			break
		}
		t.markAllReleased()
		t.seen.Size.Holds++
	}
	l.finish()
}

func churnRenewals(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.relyOn(held)
	l := newLoad(t, largeLoadSize, churnTimeLimit)
	for round, ok := l.next(); ok; round, ok = l.next() {
		held.Start = time.Now()
		if !l.mustSucceed("Renew by the holder", round, func() error { return t.b.Renew(t.ctx, held) }) {
			break
		}
		t.relyOn(held)
		t.seen.Size.Renewals++
		if round%50 == 0 {
			l.wantRefused(t.peer, held, fmt.Sprint("after renewal ", round+1))
		}
	}
	l.finish()
	if l.stopped.Load() { // skip the final check: the lease may have expired since the load stopped
		return
	}
	t.wantHeldThenRelease(t.b, held)
	if next, err := t.cycleWhenFree(); err != nil || !t.h.Unfenced && next <= held.Token {
		t.Fatalf("Acquire after %d renewals and a Release: token %d and the error %v, want a grant with a token above %d",
			t.seen.Size.Renewals, next, err, held.Token)
	}
	t.markAllReleased()
}

// These set the size of the load in the case churn/cancels.
const (
	cancelKeyCount = 16 // few, since a store may be full after hundreds

	// With these extra renewals only a third of all calls are cancelled: no circuit breaker opens.
	uncancelledRenewals = 4
)

func churnCancels(t *trial) {
	trip := roundTrip(t)
	cancelled := 0
	cutOff := func(call func(context.Context) error) {
		ctx, cancel := context.WithTimeout(t.ctx, randomUpTo(trip))
		defer cancel()
		inTime := ctx.Err() == nil
		if err := call(ctx); inTime && ctx.Err() != nil && err != nil && !backend.IsDefinite(err) {
			cancelled++
		}
	}
	answers := func(call func(context.Context) error) bool {
		ctx, cancel := context.WithTimeout(t.ctx, promptCallLimit+20*trip)
		defer cancel()
		err := call(ctx)
		return err == nil || backend.IsDefinite(err)
	}
	// cancelsIn cancels an Acquire, Renew and Release of key. It reports whether t.b still works.
	cancelsIn := func(key string) bool {
		held := t.newLeaseOf(key, longTTL)
		acquire := func(ctx context.Context) error {
			got, err := t.b.Acquire(ctx, held)
			if err == nil {
				held = got
			}
			return err
		}
		renew := func(ctx context.Context) error { return t.b.Renew(ctx, held) }
		release := func(ctx context.Context) error { return t.b.Release(ctx, held) }
		cutOff(acquire)
		if !answers(acquire) {
			t.releaseAtEnd(held)
			return false
		}
		cutOff(renew)
		for range uncancelledRenewals {
			if !answers(renew) {
				t.releaseAtEnd(held)
				return false
			}
		}
		cutOff(release)
		return answers(release)
	}

	l := newLoad(t, waitingCallers/2, churnTimeLimit)
	for round, ok := l.next(); ok; round, ok = l.next() {
		if !cancelsIn(fmt.Sprint(t.key, ":", round%cancelKeyCount)) {
			break
		}
	}
	t.seen.Size.Cancels = cancelled
	if cancelled == 0 {
		t.seen.WouldPass = "a pool that loses the connection of a cancelled call, since no call was cut off in flight"
	}
	// Give the client time to recover: a circuit breaker may mistake the timeouts for an outage.
	if err := t.faults.awaitClient(t.b); err != nil {
		t.timingFatalf("after %d calls were cancelled in flight, their client does not work again within %v: %v", cancelled, t.faults.recoveryLimit(), err)
	}
}
