package sim

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/batch"
)

// forceBatches makes the client's quorum send each usual request in a batch. The simulation keeps requests
// from being made in the same instant, so a batch stays open for a while.
func (c *client) forceBatches(drivers []batch.Node) {
	batch.Enable(c.nodes, drivers)
	batch.Force(c.nodes, func() { time.Sleep(c.w.plan.Latency) })
}

// TakesBatches and Prepare implement batch.Node.
func (d *driver) TakesBatches() bool { return true }

func (d *driver) Prepare(kind batch.Kind, requests []batch.Request) func(context.Context) error {
	var members []batchMember
	for i := range requests {
		if r := &requests[i]; d.isIdle(d.owner(r.Lease)) {
			r.State = batch.Undecided
			members = append(members, batchMember{r, r.Lease, d.owner(r.Lease)})
		}
	}
	switch {
	case len(members) == 0:
		return nil
	case kind.Op == backend.OpRelease:
		return func(ctx context.Context) error { return d.releaseBatch(ctx, members) }
	}
	return func(ctx context.Context) error { return d.acquireBatch(ctx, kind.TTL, members) }
}

type batchMember struct {
	request *batch.Request
	lease   backend.Lease // a copy, since the message can outlast the request
	owner   owner
}

// isIdle reports whether the owner's earlier requests have left the driver nothing to take care of.
func (d *driver) isIdle(o owner) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.inDoubt[o] && !d.released[o] && !d.retiredOwners[o]
}

// sendBatch sends one message, on whose arrival the node calls do for each member. It returns the replies.
func (d *driver) sendBatch(ctx context.Context, op op, members []batchMember, do func(batchMember) reply) (_ []reply, settled bool, err error) {
	for _, m := range members[1:] { // roundTrip counts the first
		d.countMessage(op, m.owner)
	}
	d.w.log.recordBatch(len(members))
	whole, settled, err := d.roundTrip(ctx, op, members[0].owner, func() reply {
		var parts []reply
		for _, m := range members {
			parts = append(parts, do(m))
		}
		return reply{status: parts[0].status, parts: parts}
	})
	return whole.parts, settled, err
}

// drawsUndecided reports whether the owner's reply in a batch is to be ignored, as happens on Redis if the
// reads don't confirm it.
func (d *driver) drawsUndecided(o owner) bool {
	r := newRandStream(d.w.plan.Seed, 70, d.n.id, o.client, o.key, o.n)
	return r.percent(15)
}

func (d *driver) acquireBatch(ctx context.Context, ttl time.Duration, members []batchMember) error {
	sent := d.w.now()
	replies, settled, err := d.sendBatch(ctx, opAcquire, members, func(m batchMember) reply {
		m.lease.TTL = ttl
		return d.acquireOnNode(ctx, m.owner, m.lease)
	})
	for i, m := range members {
		if !settled {
			d.markInDoubt(m.owner)
		}
		if err == nil && !d.drawsUndecided(m.owner) {
			m.request.State = batch.Decided
			m.request.Lease, m.request.Err = d.acquireResult(m.owner, m.lease, sent, replies[i], settled, nil)
		}
	}
	return err
}

func (d *driver) releaseBatch(ctx context.Context, members []batchMember) error {
	replies, _, err := d.sendBatch(ctx, opRelease, members, func(m batchMember) reply {
		if hasWaiter := d.drawsUndecided(m.owner); hasWaiter || d.n.lock(m.owner.key).Holder != m.owner {
			return reply{status: statusNo}
		}
		return d.n.release(m.owner, false, true, "")
	})
	for i, m := range members {
		if err == nil && replies[i].status == statusYes {
			m.request.State = batch.Decided
		}
	}
	return err
}
