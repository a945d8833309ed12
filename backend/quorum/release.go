package quorum

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/mask"
	"github.com/distmutex/distmutex/internal/receipt"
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
	// Release still works for a while after Close has begun.
	closedAt := q.closedAt.Load()
	tooLate := closedAt != nil && time.Since(*closedAt) > q.opts.NodeTimeout
	if tooLate || !q.inFlight.Join() {
		return q.wrap("release", held.Key, ErrClosed)
	}
	defer q.inFlight.End()
	c := q.order.begin(held.Key, held.Owner)
	defer c.end()
	held.Ticket = cmp.Or(c.takeTicket(), parseTicket(held.Ticket).forNodes)
	found := receipt.Begin(ctx)
	v := q.release(ctx, c, held, q.allNodes())
	err := v.settle(ctx, func() { q.sendRelease(ctx, c, held, v.untouched, v) })
	if err == nil && found != nil && wasGone(ctx, v) {
		found.NoteGone()
	}
	if c.isParked() {
		q.awaitRequests(ctx, c)
	}
	if errors.Is(err, backend.ErrLost) {
		// A node that got the request twice may have been freed by the first copy.
		surelyLost := v.count(isLost) - v.countFunc(wasRepeated)
		if surelyLost <= len(q.nodes)-q.majority {
			return mask.Repeated(err)
		}
	}
	return err
}

// finding is what a node has found at a release.
type finding struct {
	gone bool // it had confirmed the lease, and did not have it any more
}

// wasGone reports whether so many nodes had lost the lease that the rest is no majority. It waits
// only while the missing votes can make that true, so a sick minority never delays it.
func wasGone(ctx context.Context, v *votes[finding]) bool {
	spare := len(v.replies) - v.need
	gone := func() int { return v.countFunc(func(r *reply[finding]) bool { return r.value.gone }) }
	mayBeGone := func(r *reply[finding]) bool {
		return r.value.gone || r.has(isOpen) && !slices.Contains(v.untouched, r.node)
	}
	decided := func() bool { return gone() > spare || v.countFunc(mayBeGone) <= spare }
	if !decided() {
		v.markLate()
		_ = v.collect(ctx, decided) // the key is released in any case
	}
	return gone() > spare
}

// wasRepeated reports whether a node's ErrLost is the answer to a request that was sent again.
func wasRepeated(r *reply[finding]) bool { return r.has(isLost) && sentAgain(r.err) }

func sentAgain(err error) bool {
	repeated, ok := errors.AsType[backend.RepeatedError](err)
	return ok && repeated.SentAgain()
}

// release sends the release to the nodes, except those that were never asked for the lease. They will
// not be asked for it later either. The caller settles the votes.
func (q *Backend) release(ctx context.Context, c *call, l backend.Lease, nodes []int) *votes[finding] {
	v := newVotes[finding](q, "release", l.Key)
	untouched, others := c.noteRelease(l)
	v.untouched = untouched
	if others != nil {
		others.now() // the owner is released, so this sends nothing and ends the hedge
	}
	asked := slices.DeleteFunc(nodes, func(i int) bool { return slices.Contains(untouched, i) })
	q.sendRelease(ctx, c, l, asked, v)
	return v
}

// releaseInBackground is release for a call that has failed, and does not wait for the votes.
func (q *Backend) releaseInBackground(ctx context.Context, c *call, l backend.Lease, nodes []int) {
	v := q.release(ctx, c, l, nodes)
	v.close(false)
}

// sendRelease queues the release on each of the nodes, and has their votes cast.
func (q *Backend) sendRelease(ctx context.Context, c *call, l backend.Lease, nodes []int, v *votes[finding]) {
	for _, i := range nodes {
		nr, err := q.nodes[i].admit("release", l.Key, &v.round)
		switch {
		case err == nil:
		case c.isParked(): // the node may be back, and would keep a leftover if this process exits
			nr.forced = true
		default:
			v.cast(i, finding{}, nr.missedRelease(l, c, err))
			continue
		}
		q.sendInOrder(c.queue(i, false), func() {
			// A failed attempt leaves nothing on a node that has refused it, even after the verdict. That
			// node would take a release for the end of the caller's wait, and wake the other waiters.
			var err error
			var found finding
			if before := c.on(i); before.refusedIn != c {
				onNode := receipt.New(ctx)
				err = nr.release(onNode, l, c)
				taken := errors.Is(err, backend.ErrLost) && !sentAgain(err)
				expected := before.holds && !before.released
				found.gone = expected && (onNode.Gone() || taken)
			}
			nr.done()
			v.cast(i, found, err)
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
