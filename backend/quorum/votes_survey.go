package quorum

import (
	"context"
	"slices"
	"time"
)

// ask runs f in a goroutine, with a context that ends with ctx or after timeout, and casts the
// result as the node's vote. The outcome does not affect the node's health, since a user who lacks
// permission to inspect may still be able to lock.
func (v *votes[T]) ask(ctx context.Context, n *node, timeout time.Duration, f func(context.Context, *node) (T, error)) {
	v.q.spawn(func() {
		begun := time.Now()
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		value, err := f(ctx, n)
		if ctx.Err() != nil && !isAnswer(err) {
			err = &timeoutError{timeout}
		} else if time.Since(begun) < v.q.silenceLimit() {
			n.isStraggler.Store(false)
		}
		v.cast(n.index, value, n.wrap(v.op, v.key, err))
	})
}

// skip records the given error as the node's vote, without asking the node.
func (v *votes[T]) skip(n *node, why error) {
	var none T
	v.cast(n.index, none, n.wrap(v.op, v.key, why))
}

// askActiveNodes asks the nodes that are not set aside, or all nodes if fewer than a majority are
// usable.
func (v *votes[T]) askActiveNodes(ctx context.Context, timeout time.Duration, f func(context.Context, *node) (T, error)) {
	now := time.Now()
	all := v.q.tooFewUsable()
	for _, n := range v.q.nodes {
		if all || !n.health.stateAt(now).aside {
			v.ask(ctx, n, timeout, f)
		} else {
			v.skip(n, &nodeSetAsideError{})
		}
	}
}

// collectFor is like collect, but waits for at most d. It reports whether it ended for lack of
// time.
func (v *votes[T]) collectFor(ctx context.Context, d time.Duration, enough func() bool) (timedOut bool) {
	limited, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	err := v.collect(limited, enough)
	return err != nil && ctx.Err() == nil
}

// collectRest waits for at most d for the votes that are still outstanding after a call is decided.
// It does not wait for a node that is set aside, or that was too slow the last time, so a silent
// node causes that delay only once.
func (v *votes[T]) collectRest(ctx context.Context, d time.Duration, enough func() bool) {
	isExpected := func(n *node) bool {
		return v.replies[n.index].has(isReplyPending) && !n.isStraggler.Load() && !n.health.stateAt(time.Now()).aside
	}
	moreToCount := func() bool { return slices.ContainsFunc(v.q.nodes, isExpected) || v.hasUnread() }
	timedOut := v.collectFor(ctx, d, func() bool { return enough() || !moreToCount() })
	for i, n := range v.q.nodes {
		if timedOut && v.replies[i].has(isReplyPending) {
			n.isStraggler.Store(true)
		}
	}
}

// waitForAllVotes is the stop condition for a caller that wants to collect all votes.
func waitForAllVotes() bool { return false }
