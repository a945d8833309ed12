package quorum

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// This file gives a lease to the nodes that lack it. A node lacks a lease if a rival that lost the
// race had the key there, or if the node was away. The lease may then be on a bare majority, and
// the death of one more node would end it. Each renewal repairs such nodes (renew.go), but the
// caller's next renewal is seconds away. So the quorum makes an early renewal, for the rest of the
// term only.
//
// A repair goes through these steps:
//
//	plan          sets a timer, after a grant or a renewal that a node has missed
//	dispatch      drops the repair, makes it ready, or lets it wait for a silent node
//	checkWaiting  pings the nodes for which repairs wait, and dispatches those repairs again
//	work          renews the leases that are ready, a few at a time, and plans the next try
const (
	// repairDelay is the pause before an early renewal, and doubles with each try. It gives rivals
	// that lost the race time to release, and lets short holds end without a repair.
	repairDelay = 100 * time.Millisecond

	// maxRepairTries limits the early renewals that try to restore one lease on one node. One try
	// may not be enough, since a rival may be slow to release the key there, or may take it again.
	// After the last try, only the caller's own renewals restore the lease, so a node that keeps
	// failing does not multiply the load on the others.
	maxRepairTries = 3

	// maxRepairWorkers limits the early renewals in flight, so that other calls don't queue behind
	// them.
	maxRepairWorkers = 32
)

// repair is the task of giving one lease to the nodes that lack it. An owner has at most one.
type repair struct {
	// call is the call that planned the repair. It has ended, but still points to the owner's
	// state, so the repair sees a release even after requestOrder has dropped that state.
	call *call
	held backend.Lease

	// ctx carries the context values of the call that planned the repair.
	ctx    context.Context
	cancel context.CancelFunc
}

// repairScheduler queues and runs a quorum's repairs once their delay is over.
type repairScheduler struct {
	q *Backend

	mu      sync.Mutex
	ready   []*repair // oldest first
	workers int
	waiting []*repair   // repairs whose node is silent, or busy with another request of the owner
	timer   *time.Timer // starts the next check; nil while no repair waits
	checks  int         // how many times checkWaiting has run
}

// noteMissedGrant records that a node has not granted the lease. If the ballot was won already, it
// plans a repair.
func (b *ballot) noteMissedGrant(node int, err error) {
	if needsNoRelease(err) {
		b.call.updateOn(node, func(o *ownerOnNode) { o.refusedCall = b.call })
	}
	b.anyNodeMissed.Store(true)
	if b.votes.won.Load() {
		b.q.repairs.plan(b.ctx, b.call, b.held)
	}
}

// plan starts a repair if a node lacks the lease. Call it only after a majority has confirmed the
// lease.
func (rs *repairScheduler) plan(ctx context.Context, c *call, held backend.Lease) {
	if !slices.ContainsFunc(rs.q.nodes, func(n *node) bool { return n.needsRepair(c, held) }) {
		return
	}
	r := &repair{call: c, held: held}
	r.ctx, r.cancel = context.WithCancel(context.WithoutCancel(ctx))
	if c.adoptRepair(r) {
		time.AfterFunc(repairDelay, func() { rs.dispatch(r) })
	}
}

// needsRepair reports whether the node lacks the lease and an early renewal could restore it. A
// node lacks the lease if its promise ends more than half a TTL before the lease does. So a node
// that has missed just one renewal needs no repair: its term lasts until the next renewal. A
// quarantined node gets no repair, since its grant would not count.
func (n *node) needsRepair(c *call, held backend.Lease) bool {
	owner := c.ownerStateOn(n.index)
	halfway := owner.leaseEnds.Add(-held.TTL / 2)
	if !owner.promise.until.Before(halfway) || owner.isReleased || owner.repairTries >= maxRepairTries {
		return false
	}
	// Don't repair in the second half of the term, when the node's grant might arrive after the
	// term has ended. After such a late grant, reacquire can't use the node for the rest of the
	// hold.
	isLate := time.Now().After(halfway)
	_, quarantine := n.health.lastQuarantine()
	return !isLate && quarantine == nil
}

// isReadyFor reports whether the node needs the repair and is likely to take it at once.
func (n *node) isReadyFor(r *repair) bool {
	return n.awaitsRepair(r) && n.health.stateAt(time.Now()).answering
}

// awaitsRepair reports whether the node needs the repair, and has no request of that owner in
// progress.
func (n *node) awaitsRepair(r *repair) bool {
	return n.q.isRepairActive(r) && n.needsRepair(r.call, r.held) && r.call.ownerStateOn(n.index).inLine == 0
}

// isRepairActive reports whether the repair was not cancelled, and the quorum is open.
func (q *Backend) isRepairActive(r *repair) bool { return r.ctx.Err() == nil && !q.inFlight.Closed() }

// dispatch ends a repair that is no longer needed. Otherwise it passes the repair to the workers if
// a node is ready for it, or puts it on the waiting list.
func (rs *repairScheduler) dispatch(r *repair) {
	q := rs.q
	isNeeded := func(n *node) bool { return n.needsRepair(r.call, r.held) }
	if !q.isRepairActive(r) || !slices.ContainsFunc(q.nodes, isNeeded) {
		r.call.update(func(s *ownerState) { s.repair = nil }) // another one can be planned now
		return
	}
	isReady := slices.ContainsFunc(q.nodes, func(n *node) bool { return n.isReadyFor(r) })

	rs.mu.Lock()
	defer rs.mu.Unlock()
	if !isReady {
		rs.waiting = append(rs.waiting, r)
		if rs.timer == nil {
			rs.timer = time.AfterFunc(q.silenceLimit(), rs.checkWaiting)
		}
		return
	}
	rs.ready = append(rs.ready, r)
	if rs.workers < maxRepairWorkers && q.inFlight.Go(rs.work) {
		rs.workers++
	}
}

// checkWaiting pings the unresponsive nodes that repairs are waiting for, and then dispatches those
// repairs again. Without the pings, a process that only holds its locks might not notice that a
// node is back.
func (rs *repairScheduler) checkWaiting() {
	rs.mu.Lock()
	waiting := rs.waiting
	rs.waiting = nil
	rs.timer = nil
	rs.checks++
	// Rotate through the waiting repairs, so that each check pings with a different lease. A node
	// may fail for one key only.
	first := rs.checks
	rs.mu.Unlock()

	// Repairs that are due at the same moment join the list in any order.
	slices.SortStableFunc(waiting, func(a, b *repair) int { return strings.Compare(a.held.Key, b.held.Key) })
	for _, n := range rs.q.nodes {
		if n.health.stateAt(time.Now()).answering {
			continue
		}
		for i := range waiting {
			if r := waiting[(first+i)%len(waiting)]; n.awaitsRepair(r) {
				n.pingFor(r)
				break
			}
		}
	}
	for _, r := range waiting {
		rs.dispatch(r)
	}
}

// pingFor pings the node by renewing r's lease on that node alone, if a ping is allowed now. A
// renewal creates no key, and costs the other nodes nothing.
func (n *node) pingFor(r *repair) {
	q := n.q
	if !q.inFlight.Begin() {
		return
	}
	defer q.inFlight.End()
	nr, err := n.admit("renew", r.held.Key, nil)
	if err != nil {
		return
	}
	c := q.order.begin(r.held.Key, r.held.Owner)
	defer c.end()
	c.sendInOrder(n, afterOwn, func() {
		defer nr.done()
		if err := nr.renewEarly(r, c); isAnswer(err) {
			q.repairs.checkSoon()
		}
	})
}

// checkSoon makes checkWaiting run soon, after a node has answered a ping. The short delay lets the
// ping finish. It also lets the node's pending releases go first, which may free the key for the
// repair.
func (rs *repairScheduler) checkSoon() {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.timer != nil && rs.timer.Stop() {
		rs.timer.Reset(2 * resendDelay)
	}
}

// work runs the early renewals of ready repairs until no repair is ready.
func (rs *repairScheduler) work() {
	for r := rs.takeReady(); r != nil; r = rs.takeReady() {
		// Check the nodes again, since a node may have failed while the repair was in the queue.
		nodes := rs.q.nodesWhere(func(n *node) bool { return n.isReadyFor(r) })
		if len(nodes) == 0 {
			rs.dispatch(r)
			continue
		}
		tries := r.call.noteRepairTry(nodes)
		rs.q.renewEarly(r, nodes)
		time.AfterFunc(repairDelay<<tries, func() { rs.dispatch(r) })
	}
}

// takeReady removes and returns the next ready repair. If there is none, it decrements rs.workers
// and returns nil, and the calling worker must exit.
func (rs *repairScheduler) takeReady() *repair {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if len(rs.ready) == 0 {
		rs.ready = nil // free the array, which an outage can make large
		rs.workers--
		return nil
	}
	r := rs.ready[0]
	rs.ready = rs.ready[1:]
	return r
}

// renewEarly renews the lease on a majority, and then gives it to the nodes that lack it. It
// returns when the given nodes have answered.
//
// The renewal confirms that the lease is still held. Since the original grant, a node may have lost
// the lease, and a rival may have taken and released the lock. Repairing without the renewal would
// then restore the majority, and the holder would never learn of its loss.
func (q *Backend) renewEarly(r *repair, nodes []int) {
	c := q.order.begin(r.held.Key, r.held.Owner)
	defer c.end()
	rest := q.restOfTerm(r)
	ask := func(nr nodeRequest) error { return nr.renewEarly(r, c) }
	restore := func(nr nodeRequest) { nr.restore(r.ctx, c, rest) }
	// If the lease is lost, the caller learns that at its next renewal.
	_ = q.extend(r.ctx, "renew", c, rest.Until(), time.Time{}, ask, restore)
	for _, i := range nodes {
		<-c.requestsDone(q.nodes[i])
	}
}

// renewEarly sends one node the renewal of a repair. It computes the TTL just before sending: the
// caller may have renewed while the request was queued, and on some nodes an outdated TTL would
// shorten the renewed lease.
func (nr nodeRequest) renewEarly(r *repair, c *call) error {
	if err := r.ctx.Err(); err != nil {
		return err
	}
	return nr.renew(r.ctx, c, nr.q.restOfTerm(r))
}

// restOfTerm returns the lease with a TTL that runs from now to the latest expiry that the caller
// has asked for. So a repair never keeps a key locked for longer than the caller wants.
func (q *Backend) restOfTerm(r *repair) backend.Lease {
	owner := r.call.ownerStateOn(0) // these fields are the same for all nodes
	rest := r.held
	rest.Token = owner.token
	rest.Ticket = ""
	rest.Start = time.Now()
	roundedUp := (owner.requestedExpiry.Sub(rest.Start) + time.Millisecond - 1).Truncate(time.Millisecond)
	rest.TTL = min(max(roundedUp, backend.MinTTL), q.MaxTTL())
	return rest
}
