package quorum

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/mask"
)

// Release gives up the lease on all nodes that were asked for it, after the requests that are still
// running there. It succeeds when a majority of all nodes agrees. If the nodes that were asked
// don't agree soon, it asks the others as well. A node that can't be reached gets the release when
// it answers again, unless it can no longer have the lease.
//
// A parked lease is released on the nodes that are set aside too, and Release waits briefly for the
// remaining nodes, as Park does.
func (q *Backend) Release(ctx context.Context, held backend.Lease) error {
	if err := held.Validate(); err != nil {
		return err
	}
	if at := q.closedAt.Load(); at != nil && time.Since(*at) > q.opts.NodeTimeout || !q.inFlight.Join() { // see Close
		return q.wrap("release", held.Key, ErrClosed)
	}
	defer q.inFlight.End()
	c := q.order.begin(held.Key, held.Owner)
	defer c.end()
	held.Ticket = cmp.Or(c.takeTicket(), parseTicket(held.Ticket).forNodes)
	v := q.release(ctx, c, held, q.allNodes())
	err := v.settle(ctx, func() { q.sendRelease(ctx, c, held, v.untouched, v) })
	if c.isParked() {
		q.awaitRequests(ctx, c)
	}
	if errors.Is(err, backend.ErrLost) && v.count(isLost)-v.countFunc(wasRepeated) <= len(q.nodes)-q.majority {
		return mask.Repeated(err) // the first copies may have freed those nodes
	}
	return err
}

// wasRepeated reports whether a node's ErrLost is the answer to a request that was sent again.
func wasRepeated(r *reply[struct{}]) bool {
	repeated, ok := errors.AsType[backend.RepeatedError](r.err)
	return r.has(isLost) && ok && repeated.SentAgain()
}

// release sends the release to the nodes, except those that were never asked for the lease. They will
// not be asked for it later either. A caller that does not wait for the votes closes them.
func (q *Backend) release(ctx context.Context, c *call, l backend.Lease, nodes []int) *votes[struct{}] {
	v := newVotes[struct{}](q, "release", l.Key)
	var others *hedge
	if v.untouched, others = c.noteRelease(l); others != nil {
		others.now() // the owner is released, so this sends nothing and ends the hedge
	}
	q.sendRelease(ctx, c, l, slices.DeleteFunc(nodes, func(i int) bool { return slices.Contains(v.untouched, i) }), v)
	return v
}

func (q *Backend) sendRelease(ctx context.Context, c *call, l backend.Lease, nodes []int, v *votes[struct{}]) {
	for _, i := range nodes {
		nr, err := q.nodes[i].admit("release", l.Key, &v.round)
		switch {
		case err == nil:
		case c.isParked(): // the node may be back, and would keep a leftover if this process exits
			nr.forced = true
		default:
			v.cast(i, struct{}{}, nr.missedRelease(l, c, err))
			continue
		}
		q.sendInOrder(c.queue(i, false), func() {
			// A failed attempt leaves nothing on a node that has refused it, even after the verdict. That
			// node would take a release for the end of the caller's wait, and wake the other waiters.
			var err error
			if c.on(i).refusedIn != c {
				err = nr.release(ctx, l, c)
			}
			nr.done()
			v.cast(i, struct{}{}, err)
		})
	}
}

func (nr nodeRequest) release(ctx context.Context, l backend.Lease, c *call) error {
	err := nr.run(ctx, func(ctx context.Context) error { return nr.backend.Release(ctx, nr.withOwnerSuffix(l)) })
	if !isAnswer(err) {
		return nr.missedRelease(l, c, err)
	}
	c.noteAnswer(nr.index)
	return err
}

// missedRelease returns the vote of a node that a release did not reach, and remembers the release
// if the node needs it.
func (n *node) missedRelease(l backend.Lease, c *call, err error) error {
	if l.Ticket == "" && !c.on(n.index).needsRelease {
		return nil
	}
	n.pending.add(l, c)
	return err
}
