package quorum

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// LeftoverError says that a node has a key parked, and that no majority was seen to have that park.
// The node may have missed the end of the park. errors.As finds a LeftoverError in the error of
// Acquire or Inspect.
type LeftoverError struct {
	Token backend.Token // the park's token, with which Revoke removes the leftover
	Left  time.Duration // the time until the park ends
}

func newLeftoverError(seen backend.Inspection) error { return &LeftoverError{seen.Token, seen.Left} }

func (e *LeftoverError) Error() string {
	return fmt.Sprintf("parked for another %v with token %d, but not on a majority that answers: if that hold is over, revoke the token",
		e.Left.Round(time.Second), e.Token)
}

// Is reports whether target is backend.ErrUnavailable. A LeftoverError counts as temporary, since
// the leftover park expires by itself.
func (e *LeftoverError) Is(target error) bool { return target == backend.ErrUnavailable }

// explainSplit sets failure.Verdict after a split vote, normally to ErrSplit. It does not count
// refusals that are caused by a leftover (a stale park on a minority). If the remaining answers are
// not a majority, it sets no verdict, and reports the nodes with leftovers as unavailable. ErrSplit
// would mislead there: a split vote resolves itself, but a leftover can last for days, during which
// jobs would be skipped without an error.
//
// explainSplit inspects the nodes only if a refusal says that the key stays locked for longer than
// the caller's term, which is rare in ordinary contention.
func (b *ballot) explainSplit(failure *backend.QuorumError) error {
	failure.Verdict = backend.ErrSplit
	// Count the answers of the nodes that have no leftover.
	answers := b.count(isOK|isHeld) - b.countFunc(b.refusalSuggestsPark)
	if answers >= b.need {
		return nil
	}

	s := b.inspectForLeftovers()
	hasNoPark := func(r *reply[backend.Inspection]) bool { return r.has(isOK) && !r.value.Parked }
	isSplit := func() bool { return answers+s.countFunc(hasNoPark) >= b.need }
	// The inspections may show a single holder, even though the nodes' refusals reported different
	// tokens.
	hasHolder := func() bool { return keyViewOf(s).isUnanimous() }
	err := s.collect(b.ctx, func() bool { return hasHolder() || isSplit() })
	switch {
	case err != nil:
		return err
	case hasHolder():
		failure.Verdict = backend.ErrHeld
	case !isSplit():
		failure.Verdict = nil
		b.reportLeftovers(failure, s.replies)
	}
	return nil
}

// refusalSuggestsPark reports whether the node has refused and keeps the key locked for longer than
// the caller's term, which suggests a park.
func (b *ballot) refusalSuggestsPark(r *acquireReply) bool {
	return r.has(isHeld) && r.value.TTL > b.want.TTL
}

// mayHaveLeftover reports whether, judging by its vote, the node may have a stale park of the key.
func (b *ballot) mayHaveLeftover(r *acquireReply) bool {
	return b.refusalSuggestsPark(r) || mayYetGrant(r)
}

// inspectForLeftovers inspects the key on each node that may have a leftover.
func (b *ballot) inspectForLeftovers() *votes[backend.Inspection] {
	s := newVotes[backend.Inspection](b.q, "acquire", b.want.Key)
	for i, n := range b.q.nodes {
		switch r := &b.replies[i]; {
		case !b.mayHaveLeftover(r):
			// Skip this node. The particular error does not matter, since only successful
			// inspections are counted.
			s.skip(n, backend.ErrHeld)
		case r.has(isReplyPending) && n.health.stateAt(time.Now()).aside:
			s.skip(n, &nodeSetAsideError{})
		default:
			s.ask(context.WithoutCancel(b.ctx), n, b.q.opts.NodeTimeout, func(ctx context.Context, n *node) (backend.Inspection, error) {
				seen, err := n.stack.Inspect(ctx, b.want.Key)
				if b.refusalSuggestsPark(r) && err != nil {
					return backend.Inspection{}, nil // report no park, so the node's refusal counts
				}
				return seen, err
			})
		}
	}
	return s
}

// reportLeftovers puts the leftovers and the failures that inspectForLeftovers has found into the
// error.
func (b *ballot) reportLeftovers(failure *backend.QuorumError, inspections []reply[backend.Inspection]) {
	for i, r := range inspections {
		why := r.err
		if r.has(isOK) && r.value.Parked {
			why = &backend.Error{
				Op:   "acquire",
				Key:  b.want.Key,
				Node: b.q.nodes[i].name,
				Err:  newLeftoverError(r.value),
				For:  r.value.Left,
			}
		}
		if why != nil && b.mayHaveLeftover(&b.replies[i]) {
			failure.Nodes[i] = why
		}
	}
}
