package quorum

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Inspect returns the state of a key on a majority of the nodes. If a majority is locked with
// different tokens, the token is zero: several clients are asking for the key at this moment, or
// its holder is a client that takes no tokens. If a majority has readers, Readers is the largest
// number on one node, and Token is the largest of the nodes' tokens.
//
// A quarantined node counts only if it has the key, since it may have lost it. If the answer
// depends on such a node, Inspect fails as it does for an unavailable node.
//
// If the key is free, Inspect waits briefly for the remaining nodes, and reports those that still
// have it parked as Leftovers. Token, Holder and Left then describe the latest of these parks.
func (q *Backend) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	key = strings.Clone(key)
	s, err := q.inspect(ctx, key)
	if err != nil {
		return backend.Inspection{}, err
	}
	if seen, known := keyViewOf(s).decide(); known {
		return seen, nil
	}

	// The state is unknown, perhaps because a minority of the nodes has a stale park. So for each
	// node that has the key parked, report a LeftoverError, which says how to remove the park.
	failure := s.failure()
	for i, r := range s.replies {
		if r.has(isOK) && r.value.Parked {
			failure.Nodes[i] = q.nodes[i].wrap("inspect", key, newLeftoverError(r.value))
		}
	}
	return backend.Inspection{}, failure
}

// inspect asks the nodes about a key until further replies can't change the result.
func (q *Backend) inspect(ctx context.Context, key string) (*votes[backend.Inspection], error) {
	if err := q.begin(ctx, "inspect", key, backend.ValidateKey(key)); err != nil {
		return nil, err
	}
	defer q.inFlight.End()
	s := newVotes[backend.Inspection](q, "inspect", key)
	s.askActiveNodes(context.WithoutCancel(ctx), q.opts.NodeTimeout, func(ctx context.Context, n *node) (backend.Inspection, error) {
		return n.inspect(ctx, key)
	})
	err := s.collect(ctx, func() bool {
		_, known := keyViewOf(s).decide()
		return known
	})
	if err == nil && !keyViewOf(s).isUnanimous() {
		s.collectRest(ctx, q.silenceLimit(), waitForAllVotes)
	}
	return s, err
}

// inspect returns the state of a key on the node. It fails if the key is free and the node is
// quarantined, or does not count beside an older list of nodes.
func (n *node) inspect(ctx context.Context, key string) (backend.Inspection, error) {
	seen, err := n.stack.Inspect(ctx, key)
	if err == nil && !seen.Held {
		err = cmp.Or(n.checkNoLeaseLost(ctx), n.q.lists.checkCounted(n))
	}
	return seen, err
}

// keyView has the nodes' replies about one key.
type keyView struct {
	need           int
	nodes          []backend.Inspection // the replies of the nodes that have answered
	pendingReplies int                  // how many nodes may still answer
	failed         int                  // how many nodes have failed
}

func keyViewOf(s *votes[backend.Inspection]) keyView {
	return keyView{need: s.need, nodes: s.results(), pendingReplies: s.count(isReplyPending), failed: s.count(isFailed)}
}

// isSameHold reports whether two nodes have the key for the same holder, or both for readers.
// Readers need not have the same token on all nodes.
func isSameHold(a, b backend.Inspection) bool {
	switch {
	case !a.Held || !b.Held:
		return false
	case a.Readers > 0 || b.Readers > 0:
		return a.Readers > 0 && b.Readers > 0
	}
	return a.Token == b.Token
}

// isUnanimous reports whether a majority of the nodes have the key locked for the same hold, and
// agree on whether it is parked or revoked.
func (v keyView) isUnanimous() bool {
	return slices.ContainsFunc(v.nodes, func(a backend.Inspection) bool {
		agrees := func(b backend.Inspection) bool {
			return isSameHold(a, b) && b.Parked == a.Parked && b.Revoked == a.Revoked
		}
		return a.Held && a.Token > 0 && len(v.filterNodes(agrees)) >= v.need
	})
}

func (v keyView) filterNodes(is func(backend.Inspection) bool) []backend.Inspection {
	return slices.DeleteFunc(slices.Clone(v.nodes), func(n backend.Inspection) bool { return !is(n) })
}

// decide returns the state of the key on a majority, if the answers so far determine it.
func (v keyView) decide() (seen backend.Inspection, known bool) {
	var held, leftovers []backend.Inspection
	unanswered := v.pendingReplies + v.failed
	// undecided counts the parks that may be on a majority, depending on the nodes that have not
	// answered.
	undecided := 0
	for _, n := range v.nodes {
		same := v.filterNodes(func(other backend.Inspection) bool { return isSameHold(n, other) })
		switch {
		case !n.Held:
		case n.Token > 0 && len(same) >= v.need:
			return v.describeHold(n.Token, same), true
		case !n.Parked || n.Token == 0:
			held = append(held, n)
		case len(same)+unanswered < v.need: // no majority can have this park
			leftovers = append(leftovers, n)
		default:
			undecided++
		}
	}
	switch {
	case len(held)+undecided+unanswered < v.need: // the key is free, whatever the other nodes say
		return v.describeFree(leftovers), true
	// A majority of the nodes has the key locked, but no majority agrees on a token.
	case v.pendingReplies == 0 && len(held) >= v.need:
		return v.describeHold(0, held), true
	}
	return backend.Inspection{}, false
}

// longestQueue returns the length of the longest queue, or -1 if no node knows it.
func (v keyView) longestQueue() int {
	most := -1
	for _, n := range v.nodes {
		most = max(most, n.Waiting)
	}
	return most
}

// describeFree describes a key that no majority has.
func (v keyView) describeFree(leftovers []backend.Inspection) backend.Inspection {
	seen := backend.Inspection{Waiting: v.longestQueue(), Leftovers: len(leftovers)}
	for _, n := range leftovers {
		if n.Token >= seen.Token {
			seen.Token = n.Token
			seen.Holder = n.Holder
			seen.Left = n.Left
		}
	}
	return seen
}

// describeHold merges the given nodes' inspections of one hold. The hold lasts until fewer than a
// majority of the nodes have it.
func (v keyView) describeHold(token backend.Token, nodes []backend.Inspection) backend.Inspection {
	const endless = time.Duration(math.MaxInt64) // sorts after every term
	seen := backend.Inspection{Held: true, Token: token, Waiting: v.longestQueue()}
	left := make([]time.Duration, 0, len(nodes))
	parked, revoked := 0, 0
	for _, n := range nodes {
		if n.Endless {
			n.Left = endless
		}
		left = append(left, n.Left)
		if n.Parked {
			parked++
		}
		if n.Revoked {
			revoked++
		}
		if n.Readers > 0 && token > 0 {
			seen.Readers = max(seen.Readers, n.Readers)
			seen.Token = max(seen.Token, n.Token)
		}
		if n.Holder != nil && token > 0 {
			seen.Holder = n.Holder
		}
	}

	seen.Left = reachedByMajority(left, v.need)
	if seen.Left == endless {
		seen.Left = 0
		seen.Endless = true
	}
	seen.Parked = parked >= v.need
	// The hold counts as revoked if the nodes that have not revoked it are too few to renew it.
	seen.Revoked = len(nodes)-revoked < v.need
	if seen.Revoked {
		seen.Holder = nil
	}
	return seen
}
