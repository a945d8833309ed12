package quorum

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var (
	_ backend.Inspector = (*Backend)(nil)
	_ backend.Describer = (*Backend)(nil)
)

// Inspect says who has a key on a majority of the nodes. Where a majority is held, but not
// with one token, the token is zero: several ask for the key at this moment, or the holder
// is a client that takes no tokens.
func (q *Backend) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	if err := backend.ValidateKey(key); err != nil {
		return backend.Inspection{}, err
	}
	seen := make([]backend.Inspection, len(q.nodes))
	v := view{need: q.majority, nodes: make([]backend.Inspection, 0, len(q.nodes)), open: len(q.nodes)}
	var got backend.Inspection
	err := q.survey(ctx, "inspect", key, func(ctx context.Context, n *node) (err error) {
		seen[n.index], err = backend.Inspect(ctx, n.backend, key)
		return err
	}, func(x vote) (done bool) {
		v.open--
		if x.err != nil {
			v.failed++
		} else {
			v.nodes = append(v.nodes, seen[x.node])
		}
		got, done = v.verdict()
		return done
	})
	return got, err
}

// view is how a key stands on the nodes.
type view struct {
	need   int
	nodes  []backend.Inspection // those that have answered
	open   int                  // those that may yet do so
	failed int                  // and those that have not
}

// verdict says how the key stands on a majority, once that is clear.
func (v *view) verdict() (seen backend.Inspection, clear bool) {
	seen.Waiting = -1
	byToken := make(map[backend.Token][]backend.Inspection)
	var held []backend.Inspection
	for _, n := range v.nodes {
		seen.Waiting = max(seen.Waiting, n.Waiting)
		if n.Held {
			held = append(held, n)
			byToken[n.Token] = append(byToken[n.Token], n)
		}
	}
	for token, nodes := range byToken {
		if token > 0 && len(nodes) >= v.need {
			return v.holder(seen, token, nodes), true
		}
	}
	switch {
	case len(held)+v.open+v.failed < v.need:
		return seen, true // whatever the others say, it is free
	case v.open == 0 && len(held) >= v.need:
		return v.holder(seen, 0, held), true
	}
	return seen, false
}

// holder fills in what is known of a hold that these nodes have. It lasts until fewer than a
// majority do.
func (v *view) holder(seen backend.Inspection, token backend.Token, nodes []backend.Inspection) backend.Inspection {
	left := make([]time.Duration, 0, len(nodes))
	for _, n := range nodes {
		if n.Endless {
			n.Left = math.MaxInt64
		}
		left = append(left, n.Left)
		if n.Holder != nil && token > 0 {
			seen.Holder = n.Holder
		}
	}
	slices.Sort(left)
	seen.Held, seen.Token, seen.Left = true, token, left[len(left)-v.need]
	if seen.Left == math.MaxInt64 {
		seen.Left, seen.Endless = 0, true
	}
	return seen
}

// Describe succeeds when a majority of the nodes has noted who has the lease.
func (q *Backend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	if err := held.Validate(); err != nil {
		return err
	}
	noted := 0
	return q.survey(ctx, "describe", held.Key, func(ctx context.Context, n *node) error {
		return backend.Describe(ctx, n.backend, n.withOwnerSuffix(held), by)
	}, func(x vote) bool {
		if x.err == nil {
			noted++
		}
		return noted >= q.majority
	})
}

// survey calls f for each node at once, and count with each answer until that says that it
// is enough. It is no verb: how a call ends changes nothing of what is known of the node,
// and what is late is left to end by itself.
func (q *Backend) survey(ctx context.Context, op, key string, f func(ctx context.Context, n *node) error, count func(vote) (done bool)) error {
	if err := q.inFlight.begin(); err != nil {
		return q.wrap(op, key, err)
	}
	defer q.inFlight.end()
	now, forced := time.Now(), q.tooFewUsable()
	answers := make(chan vote, len(q.nodes))
	for _, n := range q.nodes {
		if !forced && n.health.isAside(now) {
			answers <- vote{node: n.index, err: n.wrap(op, key, &asideError{})}
			continue
		}
		q.inFlight.fork()
		go func() {
			defer q.inFlight.end()
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), q.opts.NodeTimeout)
			defer cancel()
			err := f(ctx, n)
			if ctx.Err() != nil && !isAnswer(err) {
				err = &timeoutError{q.opts.NodeTimeout}
			}
			answers <- vote{node: n.index, err: n.wrap(op, key, err)}
		}()
	}
	failed := &backend.QuorumError{Op: op, Key: key, Need: q.majority, Nodes: make([]error, len(q.nodes))}
	lost := 0
	for range q.nodes {
		select {
		case x := <-answers:
			failed.Nodes[x.node] = x.err
			if errors.Is(x.err, backend.ErrLost) {
				lost++
			}
			if count(x) {
				return nil
			}
		case <-ctx.Done():
			return q.wrap(op, key, ctx.Err())
		}
	}
	if lost > len(q.nodes)-q.majority {
		failed.Verdict = backend.ErrLost
	}
	return failed
}
