package quorum

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// revocation is the result of Revoke on one node.
type revocation struct {
	left   time.Duration // the rest of the holder's term
	parked bool          // the key was parked there
}

// Revoke takes a key from its holder on all nodes that answer, even those that are set aside. It
// succeeds when a majority has done so, since no renewal can succeed after that. After an error
// other than ErrLost, only a minority may have revoked the key: the hold can go on, and repeating
// the call finishes the work.
//
// Revoke returns the longest of the terms that it took from the nodes. That covers the holder's
// validity, which rests on a majority too, and so on at least one of those nodes.
//
// Revoke also succeeds if the hold is over and it has removed leftovers of its park (see Inspect).
//
// Readers may have another token on each node. Any of these tokens names all the readers, unless it
// looks like the token of the hold before them: a node that has missed a hold can be one token
// behind the others.
func (q *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	key = strings.Clone(key)
	if err := q.begin(ctx, "revoke", key, backend.ValidateKey(key)); err != nil {
		return 0, err
	}
	defer q.inFlight.End()
	s := newVotes[revocation](q, "revoke", key)

	// Inspect the key on each node first. A single node can't tell whether the token belongs to the
	// current readers, so on a node with readers the revocation waits until the inspections have
	// been compared.
	inspections := newVotes[backend.Inspection](q, "revoke", key)
	compared := make(chan struct{}) // closed when checkReadersToken has returned
	var mismatch error
	q.spawn(func() {
		defer close(compared)
		mismatch = checkReadersToken(context.WithoutCancel(ctx), inspections, token)
	})
	for _, n := range q.nodes {
		s.ask(context.WithoutCancel(ctx), n, q.opts.NodeTimeout, func(ctx context.Context, n *node) (revocation, error) {
			before, err := n.inspect(ctx, key)
			inspections.cast(n.index, before, err)
			own := token
			switch {
			// Revoke even though the inspection has failed. The inspection is needed only to revoke
			// readers, not to revoke a writer or a stale park.
			case err != nil:
			case before.Readers > 0:
				<-compared
				if mismatch != nil {
					return revocation{}, mismatch
				}
				own = before.Token
			case !before.Held, 0 < before.Token && before.Token < token:
				// This node does not have the hold, so only find out whether it supports Revoke, by
				// passing a token that nobody has. The caller's token would be unsafe: a lagging
				// node may be about to grant it to later readers, who would then be revoked.
				own = backend.MaxToken
			}
			left, err := n.stack.Revoke(ctx, key, own)
			return revocation{left, before.Parked}, err
		})
	}
	if err := s.collect(ctx, s.definite); err != nil {
		return 0, err
	}
	// Wait briefly for the other nodes, since the process may exit next.
	s.collectRest(ctx, q.silenceLimit(), waitForAllVotes)

	parked := false
	for _, r := range s.results() {
		left = max(left, r.left)
		parked = parked || r.parked
	}
	removedLeftover := parked && s.verdict() == refused
	if s.agreed() || removedLeftover {
		return left, nil
	}
	return 0, s.failure()
}

// errReadersTokenUnverified is a node's vote if it is unknown whether the token belongs to the
// node's current readers.
var errReadersTokenUnverified = errors.New("too few nodes answer to tell whether the token is that of its readers: inspect the key again")

// checkReadersToken returns nil if token belongs to the key's current readers. That requires two
// things: at least one node has readers with this token, and a majority of the nodes has readers
// with a token other than token+1. It returns ErrLost if these conditions can't be met, whatever
// the remaining nodes might answer.
//
// The second condition rules out the token of the previous writer. A node that missed that writer
// may reuse the writer's token for later readers, while the majority that saw the writer gives
// those readers token+1. Other differences between the nodes' tokens are normal, for example
// because their clocks differ.
func checkReadersToken(ctx context.Context, inspections *votes[backend.Inspection], token backend.Token) error {
	isAt := func(r *reply[backend.Inspection]) bool { return r.value.Readers > 0 && r.value.Token == token }
	isNotNext := func(r *reply[backend.Inspection]) bool { return r.value.Readers > 0 && r.value.Token != token+1 }
	namedWith := func(more int) bool {
		return inspections.countFunc(isAt)+more > 0 && inspections.countFunc(isNotNext)+more >= inspections.need
	}
	named := func() bool { return namedWith(0) }
	ruledOut := func() bool { return !namedWith(inspections.count(isReplyPending | isFailed)) }

	// Wait for at most half of NodeTimeout, to leave the other half for the revocation.
	inspections.collectFor(ctx, inspections.q.opts.NodeTimeout/2, func() bool { return named() || ruledOut() })
	switch {
	case named():
		return nil
	case ruledOut():
		return backend.ErrLost
	}
	return errReadersTokenUnverified
}
