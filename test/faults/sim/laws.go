package sim

import (
	"fmt"
	"time"
)

// Law is an invariant that the simulation checks.
type Law string

const (
	Exclusion Law = "exclusion" // no two holds of a lock are valid at the same time

	// Apart says that the holds of a reader and a writer never overlap. If both belong to one
	// session, they don't overlap even after a lease was lost.
	Apart Law = "apart"

	Limit    Law = "limit"    // a semaphore never has more slots in use than its size
	Tokens   Law = "tokens"   // a later hold has the larger token, and no two share one
	Fence    Law = "fence"    // the resource refuses a hold's write after a later hold's write
	Validity Law = "validity" // a majority keeps a lock until the end of the hold's validity

	// Told means that a holder learns of its loss no later than the end of its validity.
	Told Law = "told"

	Truth    Law = "truth"    // the result of a call matches what has happened
	Protocol Law = "protocol" // no request for an owner is sent after its release
	Progress Law = "progress" // with the faults over, everybody gets the lock
	Quiet    Law = "quiet"    // when all is done, no key, no waiter and no goroutine is left
)

// Breach is a violation of a law.
type Breach struct {
	Law  Law
	Text string
}

func (b Breach) String() string { return string(b.Law) + ": " + b.Text }

// checkAllHolds checks the laws that concern several holds.
func (l *ledger) checkAllHolds() {
	for i, b := range l.holds {
		l.checkSemaphoreLimit(b)
		for _, a := range l.holds[:i] {
			if a.key == b.key {
				l.checkPair(a, b)
				l.checkPair(b, a)
			}
		}
	}
}

// checkPair checks two holds of one key. It only finds breaches in which a came before b, so the
// caller must check both orders.
func (l *ledger) checkPair(a, b *hold) {
	p := l.w.plan
	switch {
	case a.reader || b.reader:
		l.checkPairWithReader(a, b)
	case p.Excludes() && a.grantedAt <= b.grantedAt && b.grantedAt < a.endedAt && b.grantedAt < b.endedAt:
		l.recordBreach(Exclusion, "%v and %v", a, b)
	case a.token == b.token && a.grantedAt <= b.grantedAt:
		l.recordBreach(Tokens, "%v and %v share a token", a, b)
	case a.grantedAt < b.askedAt && a.token > b.token:
		l.recordBreach(Tokens, "%v, then %v", a, b)
	case p.Excludes() && a.minHold > 0 && a.client != b.client && a.grantedAt <= b.grantedAt && b.grantedAt < a.keptUntil() && b.grantedAt < b.endedAt:
		l.recordBreach(Exclusion, "%v, which was to be kept for %v, and %v", a, a.minHold, b)
	}
}

// checkNothingLeft records a breach for each lock or waiter that is still on a node.
func (w *world) checkNothingLeft() {
	for _, n := range w.nodes {
		n.mu.Lock()
		for key := range n.data {
			for o := range holdersOf(n.lock(key)) {
				w.log.recordBreach(Quiet, "node %d still has lock %d for %v", n.id, key, o)
			}
		}
		if len(n.waiting) > 0 {
			w.log.recordBreach(Quiet, "node %d still has %d waiters", n.id, len(n.waiting))
		}
		n.mu.Unlock()
	}
}

func (h *hold) String() string {
	if h.reader {
		return fmt.Sprintf("a reader of %c [%v to %v]", 'A'+h.client, roundToMicros(h.grantedAt), roundToMicros(h.endedAt))
	}
	return fmt.Sprintf("%v [token %d, asked %v, held %v to %v]", h.owner, h.token, roundToMicros(h.askedAt), roundToMicros(h.grantedAt), roundToMicros(h.endedAt))
}

func roundToMicros(d time.Duration) time.Duration { return d.Round(time.Microsecond) }
