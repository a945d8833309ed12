package sim

import (
	"fmt"
	"time"
)

// Law is what must hold.
type Law string

const (
	Exclusion Law = "exclusion" // no two holds of a lock overlap, as far as their validity goes
	Apart     Law = "apart"     // nor do a reader and a writer; in one session not even after a loss
	Limit     Law = "limit"     // a semaphore lets in no more than it is for
	Tokens    Law = "tokens"    // a later hold has the larger token, and no two share one
	Fence     Law = "fence"     // the resource never takes a write of a hold that a later one has overtaken
	Validity  Law = "validity"  // what a holder was told is so on a majority of the nodes
	Told      Law = "told"      // a holder is told by the end of validity that it lost the lock
	Truth     Law = "truth"     // an error, or its absence, says what is so
	Protocol  Law = "protocol"  // nothing of an owner is sent after its release
	Progress  Law = "progress"  // with the faults over, everybody gets the lock
	Quiet     Law = "quiet"     // when all is done, no key, no waiter and no goroutine is left
)

// Breach is a law that did not hold.
type Breach struct {
	Law  Law
	Text string
}

func (b Breach) String() string { return string(b.Law) + ": " + b.Text }

// checkAllHolds looks at all holds together.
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

// checkPair judges a before b.
func (l *ledger) checkPair(a, b *hold) {
	p := l.w.plan
	switch {
	case a.reader || b.reader:
		l.checkPairWithReader(a, b)
	case p.Excludes() && a.grantedAt <= b.grantedAt && b.grantedAt < a.endedAt && b.grantedAt < b.endedAt:
		l.breach(Exclusion, "%v and %v", a, b)
	case a.token == b.token && a.grantedAt <= b.grantedAt:
		l.breach(Tokens, "%v and %v share a token", a, b)
	case a.grantedAt < b.askedAt && a.token > b.token:
		l.breach(Tokens, "%v, then %v", a, b)
	case p.Excludes() && a.keptFor > 0 && a.client != b.client && a.grantedAt <= b.grantedAt && b.grantedAt < a.keptUntil() && b.grantedAt < b.endedAt:
		l.breach(Exclusion, "%v, which was to be kept for %v, and %v", a, a.keptFor, b)
	}
}

// checkNothingLeft looks for what is left.
func (w *world) checkNothingLeft() {
	for _, n := range w.nodes {
		n.mu.Lock()
		for key := range n.data {
			for o := range holdersOf(n.lock(key)) {
				w.log.breach(Quiet, "node %d still has lock %d for %v", n.id, key, o)
			}
		}
		if len(n.waiting) > 0 {
			w.log.breach(Quiet, "node %d still has %d waiters", n.id, len(n.waiting))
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
