package quorum

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// revocation is the result of Revoke on one node.
type revocation struct {
	left   time.Duration // of the holder's term
	parked bool          // the key was parked there
}

// Revoke takes a key from its holder on all nodes that answer, even those that are set aside. It
// succeeds when a majority has done so, since no renewal can succeed after that. After an error
// other than ErrLost fewer may have: the hold can go on, and the same call finishes the work.
//
// The holder's validity rests on a majority too, which shares a node with this one. So Revoke
// returns the longest of the terms that it took.
//
// Revoke also succeeds if the hold is over and it has removed leftovers of its park (see Inspect).
//
// Readers may have another token on each node. Any of these names them all.
func (q *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	if err := q.begin(ctx, "revoke", key, backend.ValidateKey(key)); err != nil {
		return 0, err
	}
	defer q.inFlight.End()
	s := newSurvey[revocation](q, "revoke", key)

	// A node whose readers have another token can't tell alone whether they are meant. It waits until
	// the inspections of all nodes have been compared.
	looks := newSurvey[backend.Inspection](q, "revoke", key)
	compared := make(chan struct{}) // closed when namesReaders and doubt are set
	var namesReaders bool
	var doubt error
	q.spawn(func() {
		defer close(compared)
		namesReaders, doubt = showsReaders(context.WithoutCancel(ctx), looks, token)
	})
	for _, n := range q.nodes {
		s.ask(context.WithoutCancel(ctx), n, q.opts.NodeTimeout, func(ctx context.Context, n *node) (revocation, error) {
			before, err := n.inspect(ctx, key) // without it, a leftover is still removed
			looks.cast(n.index, before, err)
			own := token
			if before.Readers > 0 && before.Token != token {
				<-compared
				if doubt != nil {
					return revocation{}, doubt
				}
				if namesReaders {
					own = before.Token
				}
			}
			left, err := n.stack.Revoke(ctx, key, own)
			return revocation{left, before.Parked}, err
		})
	}
	if err := s.collect(ctx, s.definite); err != nil {
		return 0, err
	}
	s.collectRest(ctx, q.silenceLimit(), never) // the process may exit next

	parked := false
	for _, r := range s.replies {
		if r.has(isOK) {
			left = max(left, r.value.left)
			parked = parked || r.value.parked
		}
	}
	removedLeftover := parked && s.verdict() == refused
	if s.agreed() || removedLeftover {
		return left, nil
	}
	return 0, s.failure()
}

// errOtherReaders is a node's vote if its readers may or may not be those that the token names.
var errOtherReaders = errors.New("its readers have another token, and a node that may have this one is missing: inspect the key again")

// showsReaders reports whether a node has readers with the token. It waits for a majority, and briefly
// for the others. It fails if it has found none, and not all nodes have answered.
func showsReaders(ctx context.Context, looks *votes[backend.Inspection], token backend.Token) (bool, error) {
	hasThem := func(r *reply[backend.Inspection]) bool { return r.value.Readers > 0 && r.value.Token == token }
	found := func() bool { return looks.countFunc(hasThem) > 0 }

	_ = looks.collect(ctx, func() bool { return found() || looks.agreed() }) // ctx does not end
	looks.collectFor(ctx, looks.q.silenceLimit(), found)
	if !found() && looks.count(isOK) < len(looks.replies) {
		return false, errOtherReaders
	}
	return found(), nil
}
