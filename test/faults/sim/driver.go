package sim

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/bypass"
)

// driver is one client's backend for one node, as backend/redis is for a server.
type driver struct {
	w *world
	c *client
	n *node

	mu            sync.Mutex
	sent          map[callKey]int
	inDoubt       map[owner]bool // owners for which an acquire may still arrive at the node
	released      map[owner]bool
	retiredOwners map[owner]bool // owners that are refused for good
	watch         clockEstimate

	identityCalls   singleflight.Group // merges the calls of Identity in one instant
	quarantineCalls singleflight.Group // merges the calls of Quarantined in one instant
}

type callKey struct {
	op    op
	owner owner
}

func newDriver(c *client, n *node) *driver {
	return &driver{w: c.w, c: c, n: n, sent: make(map[callKey]int), inDoubt: make(map[owner]bool), released: make(map[owner]bool), retiredOwners: make(map[owner]bool)}
}

// Name returns the node's name, for the quorum's errors.
func (d *driver) Name() string { return fmt.Sprint("n", d.n.id) }

// MaxTTL implements backend.TTLLimiter. If a node forgot a lease with a longer term, the node's
// quarantine could end before that lease did.
func (d *driver) MaxTTL() time.Duration { return maxTTL }

// countMessage counts a message, and returns how many messages with the same op and owner were sent
// before it.
func (d *driver) countMessage(op op, o owner) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	id := callKey{op, o}
	d.sent[id]++
	switch {
	case op == opRelease, op == opSweep:
		d.released[o] = true
		d.w.log.recordLostOnNode(d.n.id, o)
	case op == opAcquire && d.released[o]:
		d.w.log.recordBreach(Protocol, "%v was acquired on node %d after its release was sent there", o, d.n.id)
	case (op == opRenew || op == opPark) && d.released[o]:
		d.w.log.recordBreach(Protocol, "%v was renewed or parked on node %d after its release was sent there", o, d.n.id)
	}
	return d.sent[id] - 1
}

func (d *driver) markInDoubt(o owner) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inDoubt[o] = true
}

func (d *driver) doubts(o owner) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.inDoubt[o]
}

// termOnNode converts a client's term to the length that the node counts, which simulates the drift
// of the client's clock.
func (d *driver) termOnNode(ttl time.Duration) time.Duration {
	return ttl + time.Duration(int64(ttl)/1000*int64(d.c.plan.Rate)/1000)
}

func (d *driver) wrapError(op op, l backend.Lease, err error) error {
	return &backend.Error{Op: op.String(), Key: l.Key, Node: d.Name(), Err: err}
}

func (d *driver) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	o := d.owner(want)
	if d.isRetired(o) {
		return backend.Lease{}, d.wrapError(opAcquire, want, backend.ErrHeld)
	}
	sent := d.w.now()
	r, settled, err := d.roundTrip(ctx, opAcquire, o, func() reply { return d.acquireOnNode(ctx, o, want) })
	return d.acquireResult(o, want, sent, r, settled, err)
}

// acquireOnNode is what the node does when an acquire arrives.
func (d *driver) acquireOnNode(ctx context.Context, o owner, want backend.Lease) reply {
	hint := Stamp(want.Start.Sub(d.w.begun) + d.c.plan.Offset)
	r := d.n.acquire(o, want, hint, d.termOnNode(want.TTL), quorum.IsRepair(ctx))
	d.w.log.recordAcquireReply(d.n.id, o, r)
	return r
}

// acquireResult turns the results of roundTrip into the results of Acquire.
func (d *driver) acquireResult(o owner, want backend.Lease, sent time.Duration, r reply, settled bool, err error) (backend.Lease, error) {
	if !settled {
		d.markInDoubt(o)
	}
	if err != nil {
		return backend.Lease{}, d.wrapError(opAcquire, want, err)
	}
	if err := d.checkQuarantine(r, sent); err != nil {
		return backend.Lease{}, d.wrapError(opAcquire, want, err)
	}
	if r.status == statusNo {
		refusal := backend.ErrHeld
		switch {
		case !d.doubts(o):
		case d.LeavesUndoToQuorum():
			refusal = backend.Repeated(refusal)
		default:
			d.retireOwner(o)
			go d.releaseRefusedAttempt(o)
		}
		return backend.Lease{Token: r.token, TTL: r.timeLeft, Shared: r.shared}, d.wrapError(opAcquire, want, refusal)
	}
	want.Token, want.First, want.Shared = r.token, r.first, r.shared
	return want, nil
}

// LeavesUndoToQuorum tells package quorum whether it may ask again after a refusal.
func (d *driver) LeavesUndoToQuorum() bool { return d.w.plan.Passive }

// retireOwner retires an owner on this node: from now on, the driver sends only releases for it.
func (d *driver) retireOwner(o owner) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.retiredOwners[o] = true
	d.w.log.recordLostOnNode(d.n.id, o)
}

func (d *driver) isRetired(o owner) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.retiredOwners[o]
}

// releaseRefusedAttempt releases an owner whose Acquire was refused, in case a delayed copy of that
// request still gets the lock.
func (d *driver) releaseRefusedAttempt(o owner) {
	ctx, cancel := context.WithTimeout(context.Background(), d.w.plan.NodeTimeout)
	defer cancel()
	_, _, _ = d.roundTrip(ctx, opSweep, o, func() reply { return d.n.release(o, true, false, "") })
}

func (d *driver) Renew(ctx context.Context, held backend.Lease) error {
	o := d.owner(held)
	if d.isRetired(o) {
		// Report the lease of a retired owner as lost. Even if an Acquire in flight still gets the
		// lock, releaseRefusedAttempt will free it.
		return d.wrapError(opRenew, held, backend.ErrLost)
	}
	r, _, err := d.roundTrip(ctx, opRenew, o, func() reply {
		r := d.n.renew(o, held.Token, d.termOnNode(held.TTL))
		d.w.log.recordRenewReply(d.n.id, o, r)
		return r
	})
	switch {
	case err != nil:
		return d.wrapError(opRenew, held, err)
	case r.status != statusYes:
		return d.wrapError(opRenew, held, backend.ErrLost)
	}
	return nil
}

func (d *driver) Release(ctx context.Context, held backend.Lease) error {
	o, began := d.owner(held), time.Now()
	tombstone := held.Token == 0 || d.doubts(o)
	r, _, err := d.roundTrip(ctx, opRelease, o, func() reply { return d.n.release(o, tombstone, held.Token > 0, held.Ticket) })
	switch {
	case err != nil:
		return d.wrapError(opRelease, held, err)
	case r.status == statusYes, held.Token == 0, r.status == statusFree && !held.Ended(began):
		return nil
	}
	return d.wrapError(opRelease, held, backend.ErrLost)
}

// identifyingDriver is a driver whose node reports its identity.
type identifyingDriver struct {
	_ bypass.Safe
	*driver
}

// owner returns the simulation's ID for l.Owner. If nodes report their identity, the quorum adds a
// suffix to l.Owner, which is removed first.
func (d *driver) owner(l backend.Lease) owner {
	if d.w.plan.Identify {
		l.Owner, _, _ = strings.Cut(l.Owner, "/")
	}
	return d.c.owner(l)
}

// Identity returns the node's name after a simulated round trip. Simultaneous calls share one
// message, which keeps the run deterministic. The calls have no owner to tell them apart, so with
// separate messages Go's scheduler would decide which call is delayed or lost.
func (d identifyingDriver) Identity(ctx context.Context) (string, error) {
	_, err, _ := d.identityCalls.Do(d.w.now().String(), func() (any, error) {
		_, _, err := d.roundTrip(ctx, opIdentity, noOwner, func() reply { return reply{} })
		return nil, err
	})
	if err != nil {
		return "", err
	}
	return d.Name(), nil
}

func (d identifyingDriver) Unwrap() backend.Backend { return d.driver }
