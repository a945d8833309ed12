package mutex

import (
	"context"
	"math/bits"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// This file decides whether a reader joins a lease that its session has, or makes way for writers.
// Exclusion does not depend on that decision, since a reader group admits readers only while its
// lease is valid.

// reacquireInterval is the time after which a reader must call Acquire again, even if Inspect shows
// no waiting writer. Acquire can refuse readers for reasons that Inspect does not show. For
// example, other processes may be waiting because the backend has reached its limit of readers.
const reacquireInterval = 5 * time.Second

// writerCheck caches the evidence that a shared lease still exists, and that no writer waits for
// it.
type writerCheck struct {
	skipCheckUntil   time.Duration // readers join without a request before this time
	acquireAt        time.Duration // from this time on, readers must call Acquire, not Inspect
	skipInspectUntil time.Duration // set when Inspect fails or gives an incomplete answer

	// lastSeenToken is the token that Inspect returned last. It can differ from the lease's token,
	// since it may come from another reader, node or store. Once a later grant proves that the
	// lease is still valid, lastSeenToken is copied to confirmedToken. From then on, an Inspect
	// that returns confirmedToken also counts as evidence that the lease still exists.
	lastSeenToken, confirmedToken backend.Token
}

// confirm records that the lease is still valid, since a new grant had the same token. For the
// duration openFor, readers may then join the lease without asking the backend.
func (c *writerCheck) confirm(now, openFor time.Duration) {
	c.skipCheckUntil = now + openFor
	c.acquireAt = now + reacquireInterval
	c.confirmedToken = c.lastSeenToken
}

// renews reports whether leases are renewed. Without renewals, a reader that joined an older lease
// would get less time than with a new lease.
func (c *lockCall) renews() bool { return c.opts.RenewEvery >= 0 }

// joinShared adds the caller to the reader group older, whose lease is shared, and returns the
// caller's hold. It returns nil if the caller has to ask for a lease instead.
//
// It checks for waiting writers with Inspect, which costs one read; checking by taking a second
// lease would cost two writes. On a store of package cas with eight reading processes, a read lock
// thus takes 1.2 requests instead of 9.6.
func (c *lockCall) joinShared(older *localReaders) *Hold {
	known := &older.writerCheck
	now := c.s.clock.Elapsed()
	// If a recent check found no writer, join without checking again. A try always checks, since it
	// promises to fail if a writer is waiting.
	if now < known.skipCheckUntil && !c.isTry() {
		return older.admit(c.opts)
	}
	known.skipCheckUntil = 0
	inspectWillDo := c.renews() && now >= known.skipInspectUntil && now < known.acquireAt
	if !inspectWillDo || !older.members.Pin() {
		return nil
	}
	untilClosed := c.BackendContext()
	defer untilClosed.Cancel(nil)
	ctx, cancel := context.WithTimeout(untilClosed, fail.SlowCall)
	defer cancel()
	defer older.members.Unpin(ctx)

	if c.s.readRuns.isCheckDue(c.key, now) && c.s.checkTurnstile(ctx, c.request) {
		return nil
	}
	seen, err := c.s.inspect(ctx, c.key, new(fail.LastRequest))
	now = c.s.clock.Elapsed()
	if err != nil || seen.Waiting < 0 || seen.Token == 0 {
		known.skipInspectUntil = now + fail.SlowCall
		return nil
	}
	known.lastSeenToken = seen.Token
	sameReaders := seen.Token == older.sharedLease.Token() || seen.Token == known.confirmedToken
	intact := sameReaders && seen.Readers > 0 && !seen.Revoked
	writerMayWait := seen.Waiting > seen.WaitingReaders
	if !intact || writerMayWait {
		return nil
	}
	known.skipCheckUntil = now + c.opts.HandOver
	c.s.readRuns.noteGrant(c.key, older.sharedLease.Token(), now)
	return older.admit(c.opts)
}

const (
	// firstDrainAge is the age at which an exclusive lease first stops admitting readers.
	firstDrainAge = time.Second

	// maxPauseAfterDrain is the longest time for which a session leaves the key free for other
	// processes, once the last reader has left an exclusive lease. Those processes may be polling,
	// and after a long wait they poll only about once a second by default.
	maxPauseAfterDrain = time.Second
)

// currentDrain returns the remaining time and the full length of the current drain, or zeros if
// there is none.
//
// A drain is a period in which an exclusive lease admits no new readers. Without drains,
// overlapping readers would lock all other processes out. The session can't see whether another
// process is waiting, so it starts a drain each time that the lease's age doubles. A drain lasts
// for an eighth of that age, so drains eventually become long enough for any reader to finish.
func (rs *localReaders) currentDrain(now time.Duration) (left, length time.Duration) {
	granted := rs.sharedLease.inner.Status().Since
	if now-granted < firstDrainAge {
		return 0, 0
	}
	doublings := bits.Len64(uint64((now-granted)/firstDrainAge)) - 1
	age := firstDrainAge << doublings // the lease's age when the latest drain began
	began := granted + age
	length = age / 8
	left = began + length - now

	// Skip this drain if a current reader, when the drain began, had already held the lock for
	// longer than the drain's length. That reader would probably outlast the drain, so the key
	// would not become free anyway.
	if left <= 0 || rs.sharedLease.inner.HeldSince(began-length) {
		return 0, 0
	}
	return left, length
}

// joinExclusive is joinShared for a lease that is not shared, beside which the backend would refuse
// a second one.
func (c *lockCall) joinExclusive(older *localReaders) (*Hold, error) {
	left, length := older.currentDrain(c.s.clock.Elapsed())
	if left == 0 {
		return older.admit(c.opts), nil
	}
	if err := c.yieldToWriters(); err != nil {
		return nil, err
	}
	ctx := c.BackendContext()
	defer ctx.Cancel(nil)
	timer := time.NewTimer(left)
	defer timer.Stop()
	select {
	case <-timer.C: // a reader has outlasted the drain
		return older.admit(c.opts), nil
	// All readers have left. Pause, so that other processes can get the key.
	case <-older.gone:
		sleep.For(ctx, min(length, maxPauseAfterDrain))
	case <-older.sharedLease.Lost():
	case <-ctx.Done():
	}
	return nil, c.checkCancelled()
}
