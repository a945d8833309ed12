package interrupt

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// timingSlack is the tolerance of the timing checks. It allows for a few round trips, and for the
// random pauses between them.
const timingSlack = 500 * time.Millisecond

// checkState is what the checks remember. run.mu guards it.
type checkState struct {
	callByOwner map[string]string // the name of each owner's call in progress
	claims      []*claim          // the critical sections in progress
	lastGrantAt time.Time         // when the program last got a grant

	// mayStayLockedUntil is the end of the period for which MinHold or Export was asked to keep the
	// lock.
	mayStayLockedUntil time.Time

	// mustStayLocked maps a key to a function that reports whether MinHold still has to keep the
	// key locked.
	mustStayLocked map[string]func() bool

	entered          bool // the program has had the lock
	maxTokenByKey    map[string]backend.Token
	inUseUntil       time.Time // when the last intended use of the lock ends
	unconfirmedCalls []string  // the public calls whose error has left the outcome unknown

	// longestGap is the longest time for which a key stayed locked although nobody used it. Only
	// gaps over maxUnusedLockTime count.
	longestGap time.Duration

	holderAfterGap string // the caller that got the lock at the end of longestGap

	refusedAt        time.Time // when a public call last returned ErrHeld
	gapEndsOnRefusal bool      // longestGap has ended within one poll of that
}

func newCheckState() checkState {
	return checkState{callByOwner: map[string]string{}, mustStayLocked: map[string]func() bool{}, maxTokenByKey: map[string]backend.Token{}}
}

// beginOwnerCall records a backend call for l.Owner as in flight until done is called. It fails the
// run if another call for that owner is in flight.
func (r *run) beginOwnerCall(verb string, l backend.Lease) (done func()) {
	r.mu.Lock()
	other, busy := r.callByOwner[l.Owner]
	r.callByOwner[l.Owner] = verb
	r.mu.Unlock()
	if busy {
		r.failf("%s of %s began during a %s for the same owner", verb, l.Key, other)
	}
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.callByOwner, l.Owner)
	}
}

// callKind says how a public call treats a held lock and an unavailable backend.
type callKind int

const (
	failsIfHeld callKind = 1 << iota // the call returns ErrHeld if somebody else has the lock

	// waitsForBackend means that the call waits out an outage of the backend, as long as it does
	// not have the lock yet.
	waitsForBackend

	// uncheckedResult turns off the checks of errors and timing, for a call that imitates another
	// library or uses another context.
	uncheckedResult
)

// call makes a public call, and checks that its error names the right cause and comes in time.
// It returns errPanic if the call panicked.
func (r *run) call(name string, m callKind, f func() error) (err error) {
	began, panicked := time.Now(), r.anyHappened(&r.panickedAt)
	r.logf("%s is called", name)
	r.setCurrentCall(name)
	defer r.setCurrentCall("")
	returned := false
	defer func() {
		p := recover()
		if p != nil || !returned {
			err = errPanic
		}
		r.logf("%s returns: %v", name, err)
		r.noteResult(name, err)
		switch {
		case p != nil && p != error(errPanic):
			r.failf("%s panics: %v", name, p)
		case !returned: // as expected, the injected panic or Goexit has reached the caller
		case !panicked && r.anyHappened(&r.panickedAt):
			r.failf("%s swallowed a panic, and returned %v", name, err)
		case m&uncheckedResult == 0:
			if wrong := r.describeWrongError(m, err); wrong != "" && !r.importLostTwoNodes(name, err) {
				r.failf("%s returned %q, %s", name, err, wrong)
			}
			r.checkReturnedPromptly(name, m, began)
			r.checkMaxWait()
		}
	}()
	err = f()
	returned = true
	return err
}

func (r *run) setCurrentCall(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.currentCall = name
}

func (r *run) isInCall() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.currentCall != ""
}

func (r *run) noteResult(name string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && !backend.IsDefinite(err) {
		r.unconfirmedCalls = append(r.unconfirmedCalls, name)
	}
	if errors.Is(err, mutex.ErrHeld) {
		r.refusedAt = time.Now()
	}
}

// describeWrongError says what is wrong with the error of a call, or returns "".
func (r *run) describeWrongError(m callKind, err error) string {
	if err == nil {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var (
		cancelled   = errors.Is(err, context.Canceled)
		held        = errors.Is(err, mutex.ErrHeld)
		lost        = errors.Is(err, mutex.ErrLost)
		unavailable = errors.Is(err, backend.ErrUnavailable)
		closed      = errors.Is(err, mutex.ErrClosed)
		faultyNet   = !r.messageFaultAt.IsZero() || !r.outageAt.IsZero() || !r.goexitAt.IsZero()
	)
	if e, ok := errors.AsType[*mutex.LostError](err); ok && e.Reason == mutex.Closed {
		closed, lost = true, false
	}
	_, maxWaitIsOver := r.timeSinceMaxWait()
	timedOut := maxWaitIsOver && errors.Is(err, context.DeadlineExceeded)
	stopped := cancelled || closed || timedOut
	switch {
	case cancelled && r.cancelledAt.IsZero():
		return "but its context has not ended"
	case closed && r.closedAt.IsZero():
		return "but the session is open"
	case held && r.sc.contention == noContender:
		return "but nobody else wants the lock"
	case held && m&failsIfHeld == 0 && !stopped:
		return "but it should wait for the lock"
	// Accept ErrLost after a duplicated request: the client can't know that the duplicate of its
	// own release has freed the key.
	case lost && !r.duplicatedAt.IsZero():
	case lost && r.outageAt.IsZero() && r.panickedAt.IsZero():
		return "but the backend was never unavailable for a term"
	case errors.Is(err, context.DeadlineExceeded) && !timedOut:
		return "but its context has no deadline"
	case unavailable && !faultyNet:
		return "but the backend always answered"
	case m&waitsForBackend != 0 && r.goexitAt.IsZero() && !r.entered && !held && !stopped:
		return "but it should wait for the backend, or name what ended the wait"
	// Any other error means that the backend did not answer. That is wrong unless a network fault
	// was injected.
	case !cancelled && !closed && !held && !lost && !faultyNet:
		return "which names no known cause"
	}
	return ""
}

// checkReturnedPromptly checks that a call returned soon after its context was cancelled. A call
// that acquires a lock must also return soon after its session was closed. During an outage and in
// TestSearch the limit is a second longer, since a release may wait a second for its reply.
func (r *run) checkReturnedPromptly(name string, m callKind, began time.Time) {
	limit := timingSlack
	if r.anyHappened(&r.outageAt) || r.wire != nil {
		limit += time.Second
	}
	r.mu.Lock()
	stopped := r.cancelledAt
	if m != 0 {
		stopped = latest(stopped, r.closedAt)
	}
	r.mu.Unlock()
	if took := time.Since(latest(stopped, began)); !stopped.IsZero() && took > limit {
		r.failf("%s returned %v after it was interrupted, want at most %v", name, took, limit)
	}
}

// A claim records the keys that a caller believes it holds after a successful call, with their
// tokens and expiry.
type claim struct {
	who        string
	keysWanted int
	tokens     map[string]backend.Token // the token of each key that the caller holds
	err        func() error             // not nil once the caller has been told of a loss
	until      func() time.Time         // the end of its validity

	shared           bool // the caller is a reader
	oneStoreSuffices bool // in a move, the caller may hold the keys in only one of the stores

	// renewed means that a session renews the lease in the background. The store's remaining TTL
	// may then be shorter than the time for which the caller relies on the lock.
	renewed bool
}

// claimUntil returns a claim that lasts until the time that until returns. It is for a caller that
// is never notified of a loss, and so relies on the clock alone.
func claimUntil(until func() time.Time, tokens map[string]backend.Token) claim {
	err := func() error {
		if time.Now().Before(until()) {
			return nil
		}
		return mutex.ErrLost
	}
	return claim{keysWanted: len(tokens), tokens: tokens, err: err, until: until}
}

// enterCriticalSection records that the caller named who now holds the keys of c. It fails the run
// if that breaks mutual exclusion, the order of tokens or MinHold.
func (r *run) enterCriticalSection(who string, c claim) *claim {
	c.who = who
	r.logf("%s has %v", who, c.tokens)
	r.checkClaim(&c)
	valid := c.err() == nil
	if valid {
		r.checkTokens(&c)
	}
	r.recordLongGap(who)
	r.mu.Lock()
	r.claims = append(r.claims, &c)
	var kept []func() bool
	for key := range c.tokens {
		kept = append(kept, r.mustStayLocked[key])
	}
	r.mu.Unlock()
	if valid && slices.ContainsFunc(kept, func(promised func() bool) bool { return promised != nil && promised() }) {
		r.failf("%s got a lock that MinHold should still keep", who)
	}
	return &c
}

// checkTokens checks that a writer's tokens are above all earlier ones.
func (r *run) checkTokens(c *claim) {
	for key, token := range c.tokens {
		r.mu.Lock()
		earlier := r.maxTokenByKey[key]
		r.maxTokenByKey[key] = max(earlier, token)
		r.mu.Unlock()
		if token != 0 && token <= earlier && !c.shared {
			r.failf("%s has token %d for %s, but an earlier hold had %d", c.who, token, key, earlier)
		}
	}
}

// leaveCriticalSection ends a critical section.
func (r *run) leaveCriticalSection(c *claim) {
	if err := c.err(); r.wire != nil && errors.Is(err, mutex.ErrLost) {
		r.failf("%s has lost its hold, although the wire has no outages: %v", c.who, err)
	}
	r.checkClaim(c)
	r.dropClaim(c)
}

// dropClaim ends a critical section without checking that the lock is still held. That check does
// not apply after Export or Revoke.
func (r *run) dropClaim(c *claim) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.claims = slices.DeleteFunc(r.claims, func(other *claim) bool { return other == c })
	r.inUseUntil = latest(r.inUseUntil, time.Now())
}

// checkClaim checks that the caller got as many keys as it asked for. Unless the caller was told of
// a loss, it also checks that the backend still keeps those keys.
func (r *run) checkClaim(c *claim) {
	if len(c.tokens) != c.keysWanted {
		r.failf("%s asked for %d keys and got nil, but has %v", c.who, c.keysWanted, c.tokens)
	}
	if c.err() != nil {
		return
	}
	r.mu.Lock()
	claims := slices.Clone(r.claims)
	r.mu.Unlock()
	total := c.keysWanted
	for _, other := range claims {
		if other == c || other.err() != nil {
			continue
		}
		total += other.keysWanted
		for key := range c.tokens {
			if _, both := other.tokens[key]; both {
				r.failf("%s and %s both have %s", c.who, other.who, key)
			}
		}
	}
	if locked := r.lockedKeys(r.row.lock.keys); len(locked) < total {
		r.failf("%s has not been told of a loss, and callers rely on %d keys, but only %v are locked", c.who, total, locked)
	}
	for key, token := range c.tokens {
		validity := time.Until(c.until())
		// The stored token may be larger than the caller's, since a session may reserve tokens for
		// a hand-over.
		keeps := func(i backend.Inspection) bool {
			// Skip the token check in TestSearch, since some of its stores have no tokens.
			hasToken := i.Token >= token || r.wire != nil
			return i.Held && hasToken && (i.Left >= validity || c.renewed)
		}
		if n := r.countStoresWhere(key, keeps); n == 0 || n < len(r.views) && !c.oneStoreSuffices {
			r.failf("%s relies on %s with token %d for another %v, but the backend does not keep it that long", c.who, key, token, validity)
		}
	}
}

// expectMinHold requires the keys of c to stay locked for minHold, starting at the given time.
func (r *run) expectMinHold(c claim, since time.Time) {
	withoutRenewal := since.Add(maxTTL - timingSlack)
	for key := range c.tokens {
		r.allowLockedUntil(since.Add(minHold))
		if c.err() != nil {
			continue
		}
		r.expectLockedUntil(key, since.Add(minHold-timingSlack), func() bool {
			// A closed session renews nothing. So if the backend does not support Park, the key may
			// become free after one term.
			return r.anyHappened(&r.outageAt, &r.panickedAt, &r.goexitAt, &r.exportedAt) || !r.sc.park && r.anyHappened(&r.closedAt) && !time.Now().Before(withoutRenewal)
		})
	}
}

// noteGrant is called when the backend grants a lease to the program.
func (r *run) noteGrant() {
	if r.row.leads && r.sc.minHold {
		r.allowLockedUntil(time.Now().Add(minHold))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastGrantAt = time.Now()
}

// allowLockedUntil tells the checks that the keys may stay locked until the given time.
func (r *run) allowLockedUntil(until time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mayStayLockedUntil = latest(r.mayStayLockedUntil, until)
}

// expectLockedUntil checks that key stays locked, and that nobody gets it, until the given time or
// until excused returns true.
func (r *run) expectLockedUntil(key string, until time.Time, excused func() bool) {
	promised := func() bool { return !time.Now().After(until) && !excused() }
	r.mu.Lock()
	r.mustStayLocked[key] = promised
	r.mu.Unlock()
	r.backgroundTasks.Go(func() {
		for _, at := range []time.Time{until.Add(-minHold / 2), until} {
			time.Sleep(time.Until(at))
			if promised() && len(r.lockedKeys([]string{key})) == 0 {
				r.failf("%s is free, although MinHold should keep it for another %v", key, time.Until(until)+timingSlack)
				return
			}
		}
	})
}

// checkOthersCanLock checks that another process gets all keys of the lock within a time limit. At
// the start, a hung goroutine holds some of the keys. The program holds other keys, and waits for
// the keys of the hung goroutine.
func (r *run) checkOthersCanLock() {
	time.Sleep(time.Second)
	const limit = 2*maxHold + outageLength + 2*ttl
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	h, err := r.row.lock.takeAll(ctx, r.otherProcess(), mutex.LockOptions{})
	if err != nil {
		r.failf("another process is still blocked after %v, with a MaxHold of %v: %v", limit, maxHold, err)
		return
	}
	_ = h.Unlock(ctx)
}

// maxUnusedLockTime is how long a key may stay locked while nobody uses it. It leaves time for a
// timeout, a retry, and a reservation for a waiter that has died.
const maxUnusedLockTime = ttl / 2

// longestPoll is the longest pause between two polls of a waiter.
const longestPoll = 250 * time.Millisecond

// markInUseUntil records that the lock is kept on purpose until the given time, although no caller
// is in a critical section.
func (r *run) markInUseUntil(until time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inUseUntil = latest(r.inUseUntil, until)
}

// recordLongGap is called when a caller gets the lock. It records how long the lock was blocked but
// unused, if that exceeds maxUnusedLockTime. TestSearch later decides whether the injected faults
// excuse that gap.
func (r *run) recordLongGap(who string) {
	r.mu.Lock()
	gap := time.Since(latest(r.runStart, latest(r.inUseUntil, r.mayStayLockedUntil)))
	unused := len(r.claims) == 0
	r.mu.Unlock()
	if !unused || gap <= maxUnusedLockTime {
		return
	}
	r.logf("BLOCKED: the lock was unused for %v before %s got it", gap, who)
	r.mu.Lock()
	defer r.mu.Unlock()
	if gap > r.longestGap {
		r.longestGap, r.holderAfterGap = gap, who
		r.gapEndsOnRefusal = time.Since(r.refusedAt) <= longestPoll
	}
}

// checkNextCallerCanLock checks that a new process can get the whole lock, with larger tokens. It
// first waits for background work to end, and delivers the remaining delayed requests.
func (r *run) checkNextCallerCanLock() {
	if !r.returnsInTime("a contender", r.backgroundTasks.Wait) {
		return
	}
	r.mu.Lock()
	kept := r.mayStayLockedUntil
	r.mu.Unlock()
	time.Sleep(max(time.Until(kept), 0) + 3*clientTimeout) // time for retries in the background
	r.stopFaults()
	r.wire.flush()
	if len(r.lockedKeys(r.row.lock.keys)) == 0 {
		// All keys are free, so don't count the time so far as a gap. Only the next caller's wait
		// counts.
		r.markInUseUntil(time.Now())
	}

	// Add the longest delay of any request to the limit. A Park lasts from the arrival of its
	// request, so a delayed Park ends later by that delay.
	limit := ttl + r.wire.mostDelayedArrival().delay + timingSlack
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	h, err := r.row.lock.takeAll(ctx, r.otherProcess(), mutex.LockOptions{})
	if err != nil {
		r.failf("the next caller is blocked for more than a term: %v", err)
		return
	}
	r.leaveCriticalSection(r.enterCriticalSection("the next caller", r.claimOf(h)))
	_ = h.Unlock(ctx)
}

// checkNothingLeft checks that all keys become free while the session stays open. They must be free
// at once if all releases could reach the backend, and otherwise within a term.
func (r *run) checkNothingLeft() {
	// Loop, since a fault may hit a background step during the wait, which moves the deadline.
	for {
		if !r.returnsInTime("a contender", r.backgroundTasks.Wait) {
			return
		}
		before := r.wasInjected()
		time.Sleep(time.Until(r.keysFreeBy()))
		if before == r.wasInjected() {
			break
		}
	}
	if locked := r.lockedKeys(r.row.lock.storedKeys()); len(locked) > 0 {
		r.failf("%v are still locked", locked)
	}
	r.stopFaults()
	time.Sleep(sizeLockLifetime)
	if locked := r.lockedKeys(r.row.lock.sizeLocks); len(locked) > 0 {
		r.failf("%v are still locked", locked)
	}
}

func (r *run) wasInjected() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.injected
}

// keysFreeBy returns the time by which all keys must be free. It assumes that all callers have
// finished, and that the backend answers.
func (r *run) keysFreeBy() time.Time {
	deadline := time.Now()
	// If the session was closed, nobody releases the contender's lease when its short MinHold ends.
	// So allow a TTL for that lease to expire.
	abandoned := r.sc.minHold && r.sc.contention == otherGoroutineContends && r.anyHappened(&r.closedAt)
	if abandoned || r.anyHappened(&r.messageFaultAt, &r.outageAt, &r.panickedAt, &r.goexitAt) {
		deadline = deadline.Add(ttl)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := r.mayStayLockedUntil
	// A request that was delayed by the outage keeps the key locked for up to outageLength longer.
	if r.fault.fate == requestLate {
		kept = kept.Add(outageLength)
	}
	return latest(deadline, kept).Add(timingSlack)
}

// lockedKeys filters keys, and returns the keys that no other process could acquire now.
func (r *run) lockedKeys(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		isFree := func(i backend.Inspection) bool { return !i.Held && !i.Revoked && !i.Parked }
		return r.countStoresWhere(key, isFree) == len(r.views)
	})
}

// countStoresWhere counts the stores in which ok returns true for key on a majority of the nodes.
func (r *run) countStoresWhere(key string, ok func(backend.Inspection) bool) (n int) {
	for _, v := range r.views {
		if v.majority(key, ok) {
			n++
		}
	}
	return n
}

// A storeView inspects the nodes of one store directly.
type storeView []backend.Inspector

// majority inspects key on each node, and reports whether ok returns true for more than half of the
// nodes.
func (v storeView) majority(key string, ok func(backend.Inspection) bool) bool {
	n := 0
	for _, node := range v {
		if ok(must(node.Inspect(context.Background(), key))) {
			n++
		}
	}
	return n > len(v)/2
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
