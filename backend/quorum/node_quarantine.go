package quorum

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend/internal/quarantine"
)

// The reasons for which a node is quarantined.
const (
	Recovering = quarantine.Recovering // the node may have forgotten leases that are still valid
	ClockAhead = quarantine.ClockAhead // the node's clock ran ahead, so it may have ended leases early
)

// UncountedError is returned by the Acquire of a quarantined node. Such a node answers, but may
// have lost leases or ended them early. Until those leases would have ended, the node's grants and
// refusals do not count toward a majority. Its releases still count. A renewal counts if the last
// term that the quorum counted from that node has not yet expired. errors.As finds this error in
// the errors of the quorum's Acquire and Renew.
//
// Its field Reason is Recovering or ClockAhead. Its field Left is the rest of the quarantine, or zero if
// that is unknown. It wraps backend.ErrUnavailable.
type UncountedError = quarantine.Error

func isQuarantined(err error) bool {
	_, ok := errors.AsType[*UncountedError](err)
	return ok
}

// Guard is an optional interface of a node. It lets the quorum learn of a quarantine without asking
// for a lease. Every node whose Acquire may return an UncountedError should implement it. Otherwise
// the quorum relies on the node's last answer to an Acquire, and may wrongly count a renewal from a
// quarantined node.
type Guard interface {
	// Quarantined returns an *UncountedError if the node may have lost a lease that is still valid.
	// It writes nothing.
	Quarantined(ctx context.Context) error
}

// IsRepair reports whether ctx belongs to a repair: an Acquire by which a quorum gives a node a
// lease that a majority has just confirmed. A quarantined node should grant only repairs. Any other
// grant might get a smaller token than the node issued before it lost its data. If the caller
// retried that Acquire after the quarantine, it would get the lock with this stale token.
func IsRepair(ctx context.Context) bool { return quarantine.IsRepair(ctx) }

// checkNoLeaseLost returns an error if the node may have lost a lease that is still valid. Call it
// before trusting an answer that such a loss would falsify, for example "the key is free".
func (n *node) checkNoLeaseLost(ctx context.Context) error {
	if n.guard != nil {
		if err := n.guard.Quarantined(ctx); err != nil {
			return err
		}
	}
	return n.q.checkSkew(n)
}

// recheckQuarantine asks a node that was out of use whether it is quarantined, to learn whether its
// votes count again. An Acquire would show that too, but a process that only renews sends no
// Acquire.
func (n *node) recheckQuarantine() {
	if n.q.beforeRequest != nil {
		n.q.beforeRequest("")
	}
	ctx := context.Background()
	nr := n.forceAdmit("check", "")
	if nr.verifyIdentity(ctx) != nil {
		return
	}
	if err := nr.run(ctx, n.guard.Quarantined); isAnswer(err) {
		_ = n.updateQuarantine(err) // called only to record the result
	}
}

// Clock is an optional interface of a node. The quorum quarantines a node whose server's clock is
// ahead of most others, since it may have ended leases early. A clock that is behind only ends them
// late.
type Clock interface {
	// Clock returns how far the server's clock is ahead of this process's monotonic clock. All
	// nodes must measure from the same reference instant. The result within is the uncertainty of
	// that reading on a healthy server, and ok is false if the clock is unknown.
	Clock() (ahead, within time.Duration, ok bool)
}

type clockReading struct{ ahead, within time.Duration }

func (n *node) readClock() (r clockReading, known bool) {
	if n.clock != nil {
		r.ahead, r.within, known = n.clock.Clock()
	}
	return r, known
}

// checkSkew returns an error if the node's clock is ahead of the median of all known clocks by more
// than the combined uncertainty of the two readings. If the number of clocks is even, the client's
// clock is added to break the tie. Otherwise a clock that is behind, which is harmless, could make
// a correct clock appear to be ahead.
func (q *Backend) checkSkew(n *node) error {
	own, known := n.readClock()
	if !known {
		return nil
	}
	all := append(make([]clockReading, 0, 8), own)
	for _, other := range q.nodes {
		if other == n {
			continue
		}
		if r, known := other.readClock(); known {
			all = append(all, r)
		}
	}
	if len(all)%2 == 0 {
		all = append(all, clockReading{within: own.within})
	}
	slices.SortFunc(all, func(x, y clockReading) int { return cmp.Compare(x.ahead, y.ahead) })
	median := all[len(all)/2]
	lead := own.ahead - median.ahead
	tolerance := own.within + median.within
	if lead <= tolerance {
		return nil
	}
	return &UncountedError{Reason: ClockAhead}
}

// updateQuarantine decides from the node's answer to an Acquire whether it is quarantined, records
// that, and returns the reason.
func (n *node) updateQuarantine(answer error) error {
	why := answer
	if !isQuarantined(answer) {
		why = n.q.checkSkew(n)
	}
	n.setQuarantine(why)
	return why
}

// setQuarantine records why the node is quarantined, or nil. A quarantined node is asked for its
// identity again, since it may reach another server by now.
func (n *node) setQuarantine(why error) {
	n.health.setQuarantine(why)
	if why != nil {
		n.server.invalidate()
	}
}

// dropSkewedGrants discards the grants of nodes whose clocks are ahead. It runs once a majority has
// granted, since a clock may turn out to be ahead only when the other nodes' clocks have become
// known.
func (b *ballot) dropSkewedGrants() {
	for i, n := range b.q.nodes {
		err := b.q.checkSkew(n)
		if err == nil {
			continue
		}
		// Forget the term that this node has promised, even if its vote is not read yet or the term
		// was granted in an earlier call.
		b.call.updateOn(i, func(o *ownerOnNode) { o.promise = promise{} })
		if b.replies[i].has(isOK) {
			n.setQuarantine(err)
			b.replies[i].discard(n.wrap("acquire", b.want.Key, err))
		}
	}
}
