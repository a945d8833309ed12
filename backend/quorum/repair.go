package quorum

import (
	"context"
	"time"
)

// A lease that was won in a race may be on a bare majority, so the death of one node would end it. The
// losers release the other nodes at once, and the winner repairs those without waiting for a renewal.
const (
	// repairDelay gives the losers time to release, and spares short holds the request. It doubles with each try.
	repairDelay = 100 * time.Millisecond

	// repairTries allows for a loser that is slow, or has tried again. After that, only renewals repair.
	repairTries = 3
)

// noteRefusal records a node's refusal, which may arrive after the ballot was won.
func (b *ballot) noteRefusal(node int) {
	b.call.noteRefusal(node)
	if b.votes.won.Load() {
		b.planRepairs()
	}
}

// planRepairs is called when the ballot is won.
func (b *ballot) planRepairs() {
	for _, node := range b.call.refusingNodes() {
		b.planRepair(node, 0)
	}
}

func (b *ballot) planRepair(node, tries int) {
	if tries < repairTries {
		b.call.setRepairTimer(node, repairDelay<<tries, func() { b.repair(node, tries) })
	}
}

// repair gives the lease to a node that has refused it, and plans the next try if that fails.
func (b *ballot) repair(node, tries int) {
	q := b.q
	if !q.inFlight.Begin() {
		return
	}
	defer q.inFlight.End()
	c := q.order.begin(b.held.Key, b.held.Owner)
	defer c.end()
	q.sendInOrder(c.queue(node, true), func() {
		// An answer after the end of the term would cost the hold this node for good: see refill.
		late := time.Since(b.held.Start) > b.held.TTL/2
		// The ballot's own call still knows of a release after the order has forgotten the owner.
		if late || !b.call.needsRepair(node) {
			return
		}
		nr := nodeRequest{node: q.nodes[node], op: "acquire", key: b.held.Key, round: &b.votes.round}
		nr.restore(context.WithoutCancel(b.ctx), c, b.held)
		b.planRepair(node, tries+1)
	})
}
