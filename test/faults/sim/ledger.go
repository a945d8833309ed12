package sim

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// ledger is the history of a run: attempts, holds, violated invariants, and a hash of all events
// and their times.
type ledger struct {
	w *world

	mu             sync.Mutex
	attempts       map[owner]*attempt
	holds          []*hold
	jobSplitVoteAt map[int]time.Duration // when each client's job last met a split vote
	writes         int
	staleWrites    int
	handOvers      int // holds that took over the lease of an earlier hold
	reads          int // holds of readers
	readerOverlaps int // pairs of overlapping readers of different clients
	net            MessageCounts
	breaches       []Breach
	hash           uint64
	lines          []timelineEvent // the timeline; empty unless world.trace is set
}

// attempt records the backend calls that package mutex made for one lease owner, and their results.
type attempt struct {
	owner
	calls       [numOps]int
	askedAt     time.Duration // when the first Acquire was called
	start       time.Duration // the start of the first term
	validityEnd time.Duration // the end of its validity
	parkedUntil time.Duration // the end of its last confirmed park

	// timerDeadline is the end of validity on the clock that timers use, which stops while the
	// machine is suspended.
	timerDeadline time.Duration

	firstToken    backend.Token
	token         backend.Token // the latest token; the attempt owns firstToken through token
	lastHold      *hold
	answered      uint // the bit set of the nodes that granted or refused
	refusals      uint
	losses        uint // the bit set of the nodes that reported the lease as lost
	releaseCalled bool
}

func newLedger(w *world) *ledger {
	return &ledger{w: w, attempts: make(map[owner]*attempt), jobSplitVoteAt: make(map[int]time.Duration)}
}

// attemptOf returns the attempt of an owner, and creates it if necessary. l.mu is held.
func (l *ledger) attemptOf(o owner) *attempt {
	a := l.attempts[o]
	if a == nil {
		a = &attempt{owner: o, askedAt: -1}
		l.attempts[o] = a
	}
	return a
}

func (l *ledger) recordBreach(law Law, format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := fmt.Sprintf("at %v: ", roundToMicros(l.w.now())) + fmt.Sprintf(format, args...)
	l.breaches = append(l.breaches, Breach{law, text})
	l.record("breach", -1, -1, opApp, noOwner, 0, text)
}

// countCall records that the library has called its backend. It returns the number of calls with
// this op and owner so far, including this call.
func (l *ledger) countCall(op op, o owner) int {
	l.mu.Lock()
	a := l.attemptOf(o)
	closed := a.releaseCalled
	a.releaseCalled = closed || op == opRelease
	a.calls[op]++
	nth := a.calls[op]
	l.mu.Unlock()
	if closed && op != opRelease {
		l.recordBreach(Protocol, "%v of %v after its release was asked for", op, o)
	}
	return nth
}

func (l *ledger) recordAcquireStart(o owner) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a := l.attemptOf(o); a.askedAt < 0 {
		a.askedAt = l.w.now()
	}
}

// recordGrant records a grant of the quorum, and checks it against the nodes.
func (l *ledger) recordGrant(o owner, want, got backend.Lease) {
	if got.Start.IsZero() || got.Start.After(want.Start) {
		got.Start = want.Start
	}
	l.mu.Lock()
	a := l.attemptOf(o)
	if a.firstToken == 0 {
		a.start, a.firstToken = got.Start.Sub(l.w.begun), got.Token
	}
	a.token = max(a.token, got.Token)
	until := a.extend(l.w, got.Start.Sub(l.w.begun), min(got.TTL, want.TTL))
	l.mu.Unlock()
	l.checkMajorityKeeps(o, until)
}

func (l *ledger) recordRenewal(o owner, held backend.Lease) {
	l.mu.Lock()
	until := l.attemptOf(o).extend(l.w, held.Start.Sub(l.w.begun), held.TTL)
	l.mu.Unlock()
	l.checkMajorityKeeps(o, until)
}

// extend records a term that began at start, and returns the end of that term's validity.
func (a *attempt) extend(w *world, start, ttl time.Duration) time.Duration {
	end := start + validPartOf(ttl)
	until := end - w.clients[a.client].suspendedSince(start)
	a.timerDeadline, a.validityEnd = max(a.timerDeadline, end), max(a.validityEnd, until)
	return until
}

// validPartOf returns how much of a TTL a holder may rely on. It repeats the library's formula
// instead of calling it, so that a bug there is detected.
func validPartOf(ttl time.Duration) time.Duration { return ttl - ttl/100 - 2*ms }

// checkMajorityKeeps checks that a majority of the nodes keep the owner's lock until the given
// time. A node that lost the lock through a fault counts as keeping it.
func (l *ledger) checkMajorityKeeps(o owner, until time.Duration) {
	if !l.w.plan.promisesValidity() || l.w.now() >= until {
		return
	}
	good := 0
	for _, n := range l.w.clients[o.client].list {
		if kept, forgot := n.keepsUntil(o); forgot || kept >= until-2*time.Microsecond {
			good++
		}
	}
	if good < l.w.clients[o.client].majority() {
		l.recordBreach(Validity, "%v is said to hold until %v, and %d of %d nodes keep it so long", o, roundToMicros(until), good, len(l.w.clients[o.client].list))
	}
}

// recordAcquireReply notes what a node answered.
func (l *ledger) recordAcquireReply(node int, o owner, r reply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.attemptOf(o)
	if r.status != statusQuarantined {
		a.answered |= 1 << node
	}
	if r.status == statusNo {
		a.refusals |= 1 << node
	}
}

func (l *ledger) recordRenewReply(node int, o owner, r reply) {
	if r.status != statusYes {
		l.recordLostOnNode(node, o)
	}
}

// recordLostOnNode records that the owner's lease can no longer be renewed on the given node.
func (l *ledger) recordLostOnNode(node int, o owner) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attemptOf(o).losses |= 1 << node
}

// checkRefusal checks that an ErrHeld is justified: a majority of the nodes answered, and at least
// one refused.
func (l *ledger) checkRefusal(o owner, split bool) {
	l.mu.Lock()
	if split && o.key == jobKey {
		l.jobSplitVoteAt[o.client] = l.w.now()
	}
	answered, refusals := l.attemptOf(o).answered, l.attemptOf(o).refusals
	l.mu.Unlock()
	if n := bits.OnesCount(answered); n < l.w.clients[o.client].majority() || refusals == 0 {
		l.recordBreach(Truth, "%v is said to be refused: %d of %d nodes answered", o, n, len(l.w.clients[o.client].list))
	}
}

// checkLoss checks that an ErrLost is justified: so many nodes have lost the lease that no majority
// has it.
func (l *ledger) checkLoss(o owner) {
	l.mu.Lock()
	losses := l.attemptOf(o).losses
	l.mu.Unlock()
	if n := bits.OnesCount(losses); n <= len(l.w.clients[o.client].list)-l.w.clients[o.client].majority() {
		l.recordBreach(Truth, "%v is said to be lost: %d of %d nodes say so", o, n, len(l.w.clients[o.client].list))
	}
}

// checkRelease checks that a confirmed release freed the lock.
func (l *ledger) checkRelease(o owner) {
	if !l.w.plan.promisesValidity() {
		return
	}
	left := 0
	for _, n := range l.w.clients[o.client].list {
		if kept, forgot := n.keepsUntil(o); kept > 0 && !forgot {
			left++
		}
	}
	if left >= l.w.clients[o.client].majority() {
		l.recordBreach(Truth, "%v is said to be released: %d of %d nodes keep it", o, left, len(l.w.clients[o.client].list))
	}
}

// errorClass returns the index of an error's kind in errorClassNames.
func errorClass(err error) int {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, backend.ErrHeld):
		return 1
	case errors.Is(err, backend.ErrLost):
		return 2
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return 3
	}
	return 4
}
