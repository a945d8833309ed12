package quorum

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A node lacks a lease if a loser of the race had it, or if it was away. The lease may then be on a bare
// majority, and the death of one more node would end it. Each renewal repairs such nodes (renew.go), but the
// caller's next one is seconds away. So the quorum makes an early renewal, for the rest of the term only.
//
// A repair goes through these steps:
//
//	plan    sets a timer, after a grant or a renewal that a node has missed
//	place   drops the repair, or makes it ready, or lets it wait for a node that does not answer
//	check   pings the nodes for which repairs wait, and places those repairs again
//	work    renews the leases that are ready, a few at a time, and plans the next try
const (
	// repairDelay gives losers time to release, and spares short holds the requests. It doubles with each try.
	repairDelay = 100 * time.Millisecond

	// repairTries allows for a loser that is slow, or has tried again. After that, only the caller's renewals
	// repair, so a node that keeps failing does not multiply the load on the others.
	repairTries = 3

	// maxRepairs limits the early renewals in flight, so that other calls don't queue behind them.
	maxRepairs = 32
)

// repair is the task of giving one lease to the nodes that lack it. An owner has at most one.
type repair struct {
	// call is the one that has planned the repair. It has ended, but still knows of a release after the
	// order has forgotten the owner.
	call *call
	held backend.Lease

	ctx    context.Context // has the values of that call
	cancel context.CancelFunc
	timer  *time.Timer // guarded by the order's mutex
}

// repairs has the repairs of a quorum whose delay is over.
type repairs struct {
	q *Backend

	mu      sync.Mutex
	ready   []*repair // oldest first
	workers int
	waiting []*repair   // for a node that does not answer, or has not yet answered the owner's last request
	timer   *time.Timer // of the next check; nil while no repair waits
	checks  int         // made so far
}

// noteMiss records that a node has not granted the lease, which may happen after the ballot was won.
func (b *ballot) noteMiss(node int, err error) {
	if leavesNothing(err) {
		b.call.noteRefusal(node)
	}
	b.missed.Store(true)
	if b.votes.won.Load() {
		b.q.repairs.plan(b.ctx, b.call, b.held)
	}
}

// plan is called after a majority has confirmed the lease. It starts a repair if a node lacks the lease.
func (rs *repairs) plan(ctx context.Context, c *call, held backend.Lease) {
	if !slices.ContainsFunc(rs.q.nodes, func(n *node) bool { return n.needsRepair(c, held) }) {
		return
	}
	r := &repair{call: c, held: held}
	r.ctx, r.cancel = context.WithCancel(context.WithoutCancel(ctx))
	if c.adoptRepair(r) {
		rs.placeAfter(r, repairDelay)
	}
}

// needsRepair reports whether the node lacks the lease, and an early renewal can change that. A node that has
// missed one renewal keeps the lease until the next, so the node lacks it only if its promise ends much sooner
// than the term. A quarantined node's grant would not count.
func (n *node) needsRepair(c *call, held backend.Lease) bool {
	owner := c.on(n.index)
	halfway := owner.ends.Add(-held.TTL / 2)
	if !owner.promise.until.Before(halfway) || owner.isReleased || owner.repairTries >= repairTries {
		return false
	}
	// An answer after the end of the term would cost the hold this node for good: see refill.
	isLate := time.Now().After(halfway)
	_, quarantine := n.health.lastQuarantine()
	return !isLate && quarantine == nil
}

// isReadyFor reports whether the node needs the repair and is likely to take it at once.
func (n *node) isReadyFor(r *repair) bool { return n.awaits(r) && n.health.at(time.Now()).answering }

// awaits reports whether the node needs the repair, and has no request of that owner in progress.
func (n *node) awaits(r *repair) bool {
	return n.q.wants(r) && n.needsRepair(r.call, r.held) && r.call.on(n.index).last == nil
}

// wants reports whether the repair was not cancelled, and the quorum is open.
func (q *Backend) wants(r *repair) bool { return r.ctx.Err() == nil && !q.inFlight.Closed() }

func (rs *repairs) placeAfter(r *repair, d time.Duration) {
	r.call.setRepairTimer(r, d, func() { rs.place(r) })
}

// place decides what becomes of a repair next.
func (rs *repairs) place(r *repair) {
	q := rs.q
	isNeeded := func(n *node) bool { return n.needsRepair(r.call, r.held) }
	if !q.wants(r) || !slices.ContainsFunc(q.nodes, isNeeded) {
		r.call.endRepair(r)
		return
	}
	isReady := slices.ContainsFunc(q.nodes, func(n *node) bool { return n.isReadyFor(r) })

	rs.mu.Lock()
	defer rs.mu.Unlock()
	if !isReady {
		rs.waiting = append(rs.waiting, r)
		if rs.timer == nil {
			rs.timer = time.AfterFunc(q.silenceLimit(), rs.check)
		}
		return
	}
	rs.ready = append(rs.ready, r)
	if rs.workers < maxRepairs && q.inFlight.Begin() {
		rs.workers++
		go rs.work()
	}
}

// check finds out whether the nodes are back. Nothing else would if the process only holds its locks.
func (rs *repairs) check() {
	rs.mu.Lock()
	waiting := rs.waiting
	rs.waiting = nil
	rs.timer = nil
	rs.checks++
	first := rs.checks // another lease each time, since a node may fail for one key only
	rs.mu.Unlock()

	for _, n := range rs.q.nodes {
		if n.health.at(time.Now()).answering {
			continue
		}
		for i := range waiting {
			if r := waiting[(first+i)%len(waiting)]; n.awaits(r) {
				n.pingFor(r)
				break
			}
		}
	}
	for _, r := range waiting {
		rs.place(r)
	}
}

// pingFor renews the lease on this node alone, unless the node's next ping is not due. That creates no key,
// and costs the other nodes nothing.
func (n *node) pingFor(r *repair) {
	q := n.q
	if !q.inFlight.Begin() {
		return
	}
	defer q.inFlight.End()
	unawaited := newRound(1)
	unawaited.close(true)
	nr, err := n.admit("renew", r.held.Key, &unawaited)
	if err != nil {
		return
	}
	c := q.order.begin(r.held.Key, r.held.Owner)
	defer c.end()
	q.sendInOrder(c.queue(n.index, true), func() {
		defer nr.done()
		if err := nr.renewEarly(r, c); isAnswer(err) {
			q.repairs.checkSoon()
		}
	})
}

// checkSoon is called when a node has answered a ping. It leaves a moment for that request to end.
func (rs *repairs) checkSoon() {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.timer != nil && rs.timer.Stop() {
		rs.timer.Reset(time.Millisecond)
	}
}

// work makes early renewals until none is ready.
func (rs *repairs) work() {
	defer rs.q.inFlight.End()
	for r := rs.takeReady(); r != nil; r = rs.takeReady() {
		// A node may have failed again while the repair was in the queue.
		nodes := rs.q.nodesWhere(func(n *node) bool { return n.isReadyFor(r) })
		if len(nodes) == 0 {
			rs.place(r)
			continue
		}
		tries := r.call.noteRepairTry(nodes)
		rs.q.renewEarly(r, nodes)
		rs.placeAfter(r, repairDelay<<tries)
	}
}

// takeReady returns the next repair. If there is none, the worker has to end.
func (rs *repairs) takeReady() *repair {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if len(rs.ready) == 0 {
		rs.ready = nil // an outage can make it large
		rs.workers--
		return nil
	}
	r := rs.ready[0]
	rs.ready = rs.ready[1:]
	return r
}

// renewEarly has a majority confirm the lease, and then gives it to the nodes that lack it. It returns when
// the given nodes have answered.
//
// The grant alone would not do. The lease may have lost a node since, and a rival may have come and gone. A
// repair would then restore the majority, and the holder would never learn of its loss.
func (q *Backend) renewEarly(r *repair, nodes []int) {
	c := q.order.begin(r.held.Key, r.held.Owner)
	defer c.end()
	rest := q.restOfTerm(r)
	ask := func(nr nodeRequest) error { return nr.renewEarly(r, c) }
	restore := func(nr nodeRequest) { nr.restore(r.ctx, c, rest) }
	if err := q.extend(r.ctx, "renew", c, ask, restore); errors.Is(err, backend.ErrLost) {
		q.order.cancelRepairs(r.held.Owner) // the caller's next renewal reports the loss
	}
	for _, i := range nodes {
		if last := c.on(i).last; last != nil {
			<-last
		}
	}
}

// renewEarly sends one node the renewal of a repair. It works out the term only when it is the request's
// turn. The caller may have renewed meanwhile, and some nodes would let an older term cut that one short.
func (nr nodeRequest) renewEarly(r *repair, c *call) error {
	if err := r.ctx.Err(); err != nil {
		return err
	}
	return nr.renew(r.ctx, c, nr.q.restOfTerm(r))
}

// restOfTerm returns the lease with a term from now to the latest end that its caller has asked for. So a
// repair keeps no key locked for longer, whatever limits the caller has set to its hold.
func (q *Backend) restOfTerm(r *repair) backend.Lease {
	owner := r.call.on(0) // these fields are the same for all nodes
	rest := r.held
	rest.Token = owner.token
	rest.Ticket = ""
	rest.Start = time.Now()
	roundedUp := (owner.askedUntil.Sub(rest.Start) + time.Millisecond - 1).Truncate(time.Millisecond)
	rest.TTL = min(max(roundedUp, backend.MinTTL), q.MaxTTL())
	return rest
}
