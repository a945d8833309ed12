package etcd

import (
	"context"
	"sync"
	"time"
)

// keepAliveBreaker is a circuit breaker for keep-alives, since the client logs each one that fails.
// They fail behind etcd's gRPC proxy, and while the leader is stalled: only the leader answers
// keep-alives, and it answers none while it defragments its database. Writes work in both cases, so
// an entry can be renewed by moving it to a new etcd lease.
type keepAliveBreaker struct {
	timeout time.Duration // Options.Timeout

	mu      sync.Mutex
	nextTry time.Time // zero while keep-alives are answered
}

// proxyBlockTime is how long keep-alives are blocked after an answer that is typical of the proxy.
// The block has to end, since a member that is shutting down can answer in the same way.
const proxyBlockTime = time.Minute

// silenceLimit returns how long a keep-alive may go unanswered before the leader counts as stalled.
// The limit is short enough that the caller can still renew by moving to a new etcd lease. It grows
// with the round trip: if all answers are slow, the writes for a new lease would only add to the
// load.
func (b *keepAliveBreaker) silenceLimit(ctx context.Context, roundTrip time.Duration) time.Duration {
	// A quarter of the time-out leaves room for two tries of askMembers. One unanswered try does
	// not show that the leader is stalled, since it may have gone to a frozen member.
	patience := b.timeout / 4
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2)
	}
	oneTry := b.timeout / 10
	return max(patience, oneTry, 4*roundTrip)
}

// blocks reports whether admit would refuse a keep-alive.
func (b *keepAliveBreaker) blocks() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.nextTry)
}

// admit reports whether a keep-alive may be sent. After a block, it admits only one keep-alive per
// Options.Timeout, to find out whether they work again. With more such tries, a renewal that is
// being retried would waste its little remaining time on another unanswered keep-alive.
func (b *keepAliveBreaker) admit() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch now := time.Now(); {
	case now.Before(b.nextTry):
		return false
	case !b.nextTry.IsZero():
		b.nextTry = now.Add(b.timeout)
	}
	return true
}

func (b *keepAliveBreaker) blockFor(d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nextTry = time.Now().Add(d)
}

// reset lets all keep-alives through again.
func (b *keepAliveBreaker) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nextTry = time.Time{}
}
