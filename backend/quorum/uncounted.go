package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// The reasons for which a node does not count.
const (
	Recovering = "recovering" // it may have forgotten leases that are still valid
	ClockAhead = "clock"      // its clock ran ahead, so it may have ended leases early
)

// UncountedError is what the Acquire of a quarantined node returns: one that answers, but
// may have lost leases or ended them early. Neither its grants nor its refusals count until
// those leases would have ended; its renewals and releases do. errors.As finds it in
// what the quorum's Acquire returns.
type UncountedError struct {
	Reason string        // Recovering or ClockAhead
	Left   time.Duration // until it counts again; zero: not known
}

func (e *UncountedError) Error() string {
	why := "it may have forgotten locks"
	if e.Reason == ClockAhead {
		why = "its clock is or was ahead"
	}
	if e.Left <= 0 {
		return "quarantined: " + why
	}
	return fmt.Sprintf("quarantined for another %v: %s", e.Left.Round(time.Millisecond), why)
}

// Is says that the node is backend.ErrUnavailable: it counts again by itself.
func (e *UncountedError) Is(target error) bool { return target == backend.ErrUnavailable }

// ErrorType is a word for metrics and spans: the reason.
func (e *UncountedError) ErrorType() string { return e.Reason }

func isUncounted(err error) bool {
	_, ok := errors.AsType[*UncountedError](err)
	return ok
}

// Clock is what a node offers so that it does not count while its server's clock
// is ahead of most others': it may have ended leases early then. One that is
// behind only ends them late.
type Clock interface {
	// Clock says how far the server's clock is ahead of this process's monotonic
	// one, counted from an instant that all nodes have in common; by how much that
	// may be wrong though all is well; and whether it is known.
	Clock() (ahead, within time.Duration, ok bool)
}

// checkSkew is the error of a node whose clock is ahead of the median of all known clocks
// by more than both may be wrong; nil for any other. If their number is even, ours is
// one of them: otherwise one clock that is behind, which harms nobody, could make a
// right one look ahead.
func (q *Backend) checkSkew(n *node) error {
	type reading struct{ ahead, within time.Duration }
	own, ok := reading{}, false
	all := make([]reading, 0, 8)
	for _, other := range q.nodes {
		if other.clock == nil {
			continue
		}
		if a, w, known := other.clock.Clock(); known {
			all = append(all, reading{a, w})
			if other == n {
				own, ok = reading{a, w}, true
			}
		}
	}
	if !ok {
		return nil
	}
	if len(all)%2 == 0 {
		all = append(all, reading{within: own.within})
	}
	slices.SortFunc(all, func(x, y reading) int { return cmp.Compare(x.ahead, y.ahead) })
	median := all[len(all)/2]
	if own.ahead-median.ahead <= own.within+median.within {
		return nil
	}
	return &UncountedError{Reason: ClockAhead}
}

// checkCounts notes whether the node's answers to Acquire count, as the last one shows, and returns
// why not.
func (n *node) checkCounts(answer error) error {
	var why error
	switch {
	case isUncounted(answer):
		why = answer
	case n.clock != nil:
		why = n.q.checkSkew(n)
	}
	n.setUncounted(why)
	return why
}

// setUncounted notes whether the node's answers to Acquire count. One whose answers don't is asked
// again who it is: it may be another server by now.
func (n *node) setUncounted(why error) {
	n.health.setUncounted(why)
	if why != nil {
		n.server.invalidate()
	}
}

// dropSkewed takes back the votes of nodes whose clock turned out to be ahead when the clocks
// of others became known, once a majority has granted.
func (b *ballot) dropSkewed() {
	granted := 0
	for _, r := range b.results {
		if r.granted {
			granted++
		}
	}
	if granted < b.q.majority {
		return
	}
	for i := range b.results {
		r, n := &b.results[i], b.q.nodes[i]
		if !r.granted || n.clock == nil {
			continue
		}
		if err := b.q.checkSkew(n); err != nil {
			n.setUncounted(err)
			r.granted, r.err = false, n.wrap("acquire", b.want.Key, err)
		}
	}
}
