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
// Readers may have another token on each node. Any of these names them all, unless it looks like that
// of the hold before them: a node that has missed a hold can be one token behind the others.
func (q *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	if err := q.begin(ctx, "revoke", key, backend.ValidateKey(key)); err != nil {
		return 0, err
	}
	defer q.inFlight.End()
	s := newSurvey[revocation](q, "revoke", key)

	// A node with readers can't tell alone whether they are meant. It waits until the inspections of
	// the nodes have been compared.
	looks := newSurvey[backend.Inspection](q, "revoke", key)
	compared := make(chan struct{}) // closed when mismatch is set
	var mismatch error
	q.spawn(func() {
		defer close(compared)
		mismatch = checkReadersToken(context.WithoutCancel(ctx), looks, token)
	})
	for _, n := range q.nodes {
		s.ask(context.WithoutCancel(ctx), n, q.opts.NodeTimeout, func(ctx context.Context, n *node) (revocation, error) {
			before, err := n.inspect(ctx, key)
			looks.cast(n.index, before, err)
			own := token
			switch {
			case err != nil: // a writer or a leftover can be revoked without it
			case before.Readers > 0:
				<-compared
				if mismatch != nil {
					return revocation{}, mismatch
				}
				own = before.Token
			case !before.Held, 0 < before.Token && before.Token < token:
				// A node that lags may be about to give this token to later readers. It is asked for one
				// that nobody has, since its answer may be that it can't revoke at all.
				own = backend.MaxToken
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
var errOtherReaders = errors.New("too few nodes answer to tell whether the token is that of its readers: inspect the key again")

// checkReadersToken returns nil if the token names the present readers: one node has it for them, and a
// majority has readers whose token is not the next one. It returns ErrLost if the missing nodes can't
// make that true.
//
// One node is not enough. If it has missed a writer, it may give that writer's token to later readers.
// The writer's own majority gives them the next. Other differences are normal, as between clocks.
func checkReadersToken(ctx context.Context, looks *votes[backend.Inspection], token backend.Token) error {
	isAt := func(r *reply[backend.Inspection]) bool { return r.value.Readers > 0 && r.value.Token == token }
	isNotNext := func(r *reply[backend.Inspection]) bool { return r.value.Readers > 0 && r.value.Token != token+1 }
	namedWith := func(more int) bool {
		return looks.countFunc(isAt)+more > 0 && looks.countFunc(isNotNext)+more >= looks.need
	}
	named := func() bool { return namedWith(0) }
	ruledOut := func() bool { return !namedWith(looks.count(isOpen | isFailed)) }

	// The other half of the time is for the revocation.
	looks.collectFor(ctx, looks.q.opts.NodeTimeout/2, func() bool { return named() || ruledOut() })
	switch {
	case named():
		return nil
	case ruledOut():
		return backend.ErrLost
	}
	return errOtherReaders
}
