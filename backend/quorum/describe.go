package quorum

import (
	"context"

	"github.com/distmutex/distmutex/backend"
)

// description holds the arguments of a Describe call, so that they can be sent later to nodes that
// lack them.
type description struct {
	held backend.Lease
	by   backend.Holder
}

// Describe succeeds when a majority of the nodes has stored who has the lease. The other nodes get
// the description with the next renewal, and so does a node that loses the lease and is given it
// again.
func (q *Backend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	held, by = held.Clone(), by.Clone()
	if err := q.begin(ctx, "describe", held.Key, held.Validate()); err != nil {
		return err
	}
	defer q.inFlight.End()
	c := q.order.begin(held.Key, held.Owner)
	defer c.end()

	d := &description{held, by}
	s := newVotes[struct{}](q, "describe", held.Key)
	s.askActiveNodes(context.WithoutCancel(ctx), q.opts.NodeTimeout, func(ctx context.Context, n *node) (struct{}, error) {
		return struct{}{}, n.describe(ctx, c, d)
	})
	if err := s.collectMajority(ctx, s.definite); err != nil {
		return err
	}
	c.update(func(s *ownerState) { s.description = d })
	return nil
}

func (n *node) describe(ctx context.Context, c *call, d *description) error {
	err := n.stack.Describe(ctx, n.withOwnerSuffix(d.held), d.by)
	if err == nil {
		c.updateOn(n.index, func(o *ownerOnNode) { o.described = d })
	}
	return err
}

// resendDescription sends the holder's description in the background, if the node has the lease but
// not the description. The description includes the holder's token, which may differ from the token
// that this node granted. Without it, Inspect might not find the holder or its token on a majority.
func (n *node) resendDescription(ctx context.Context, c *call) {
	if d := c.missingDescription(n.index); d != nil {
		n.q.spawn(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.q.opts.NodeTimeout)
			defer cancel()
			_ = n.describe(ctx, c, d) // if this fails, the next renewal resends the description
		})
	}
}
