package quorum

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var _ backend.Transferrer = (*Backend)(nil)

// Transfer makes to.Owner the holder on a majority of the nodes, and then acquires the key for
// it, so that a majority stands at one token. It waits for all nodes that are in use, since a
// Release must not overtake it on any.
func (q *Backend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	for _, n := range q.nodes {
		if !backend.CanTransfer(n.backend) {
			return backend.Lease{}, q.wrap("transfer", to.Key, errors.ErrUnsupported)
		}
	}
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	if to.Start.IsZero() {
		to.Start = time.Now()
	}
	got, taken, all := make([]backend.Lease, len(q.nodes)), 0, to
	err := q.survey(ctx, "transfer", to.Key, func(ctx context.Context, n *node) (err error) {
		got[n.index], err = n.transfer(ctx, from, to)
		return err
	}, func(x vote) bool {
		if x.err == nil {
			taken++
			all.Token = max(all.Token, got[x.node].Token)
		}
		return false
	})
	if taken < q.majority {
		return backend.Lease{}, err
	}
	return q.Acquire(ctx, all)
}

// transfer makes the new owner the holder on one node. The owner before may come from a
// quorum that lists the nodes in another order.
func (n *node) transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	got, err := backend.Transfer(ctx, n.backend, n.withOwnerSuffix(from), n.withOwnerSuffix(to))
	for i := range n.q.nodes {
		if !errors.Is(err, backend.ErrLost) || n.withOwnerSuffix(from) == from {
			break
		}
		if i != n.index {
			got, err = backend.Transfer(ctx, n.backend, n.withOwnerSuffixAt(from, i), n.withOwnerSuffix(to))
		}
	}
	return got, err
}
