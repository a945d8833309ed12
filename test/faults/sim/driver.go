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

	mu       sync.Mutex
	sent     map[call]int
	doubt    map[owner]bool // an acquire of it may still arrive
	released map[owner]bool
	spent    map[owner]bool // refused for good
	watch    watch

	identity singleflight.Group // by instant
	guard    singleflight.Group // likewise
}

type call struct {
	op    op
	owner owner
}

func newDriver(c *client, n *node) *driver {
	return &driver{w: c.w, c: c, n: n, sent: make(map[call]int), doubt: make(map[owner]bool), released: make(map[owner]bool), spent: make(map[owner]bool)}
}

// Name is for quorum's errors.
func (d *driver) Name() string { return fmt.Sprint("n", d.n.id) }

// MaxTTL implements backend.TTLLimiter: after a longer term, a node that forgot it would count.
func (d *driver) MaxTTL() time.Duration { return maxTTL }

// count counts a message, and returns how many like it were sent before.
func (d *driver) count(op op, o owner) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	id := call{op, o}
	d.sent[id]++
	switch {
	case op == opRelease, op == opSweep:
		d.released[o] = true
		d.w.log.gaveUp(d.n.id, o)
	case op == opAcquire && d.released[o]:
		d.w.log.breach(Protocol, "%v was acquired on node %d after its release was sent there", o, d.n.id)
	case (op == opRenew || op == opPark) && d.released[o]:
		d.w.log.breach(Protocol, "%v was renewed or parked on node %d after its release was sent there", o, d.n.id)
	}
	return d.sent[id] - 1
}

func (d *driver) suspect(o owner) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.doubt[o] = true
}

func (d *driver) doubts(o owner) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.doubt[o]
}

// term is a client's term as the node counts it.
func (d *driver) term(ttl time.Duration) time.Duration {
	return ttl + time.Duration(int64(ttl)/1000*int64(d.c.plan.Rate)/1000)
}

func (d *driver) fail(op op, l backend.Lease, err error) error {
	return &backend.Error{Op: op.String(), Key: l.Key, Node: d.Name(), Err: err}
}

func (d *driver) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	o := d.owner(want)
	if d.isSpent(o) {
		return backend.Lease{}, d.fail(opAcquire, want, backend.ErrHeld)
	}
	sent := d.w.now()
	r, settled, err := d.carry(ctx, opAcquire, o, func() reply { return d.acquireOnNode(ctx, o, want) })
	return d.acquired(o, want, sent, r, settled, err)
}

// acquireOnNode is what the node does when an acquire arrives.
func (d *driver) acquireOnNode(ctx context.Context, o owner, want backend.Lease) reply {
	hint := Stamp(want.Start.Sub(d.w.begun) + d.c.plan.Offset)
	r := d.n.acquire(o, want, hint, d.term(want.TTL), quorum.IsRepair(ctx))
	d.w.log.acquired(d.n.id, o, r)
	return r
}

// acquired turns what carry returned into the result of Acquire.
func (d *driver) acquired(o owner, want backend.Lease, sent time.Duration, r reply, settled bool, err error) (backend.Lease, error) {
	if !settled {
		d.suspect(o)
	}
	if err != nil {
		return backend.Lease{}, d.fail(opAcquire, want, err)
	}
	if err := d.uncounted(r, sent); err != nil {
		return backend.Lease{}, d.fail(opAcquire, want, err)
	}
	if r.status == no {
		if d.doubts(o) {
			d.spend(o)
			go d.sweep(o)
		}
		return backend.Lease{Token: r.token, TTL: r.left, Shared: r.shared}, d.fail(opAcquire, want, backend.ErrHeld)
	}
	want.Token, want.First, want.Shared = r.token, r.first, r.shared
	return want, nil
}

// spend records that only a release may still be sent for the owner.
func (d *driver) spend(o owner) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.spent[o] = true
	d.w.log.gaveUp(d.n.id, o)
}

func (d *driver) isSpent(o owner) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.spent[o]
}

// sweep undoes the requests that may still arrive for an attempt that was refused.
func (d *driver) sweep(o owner) {
	ctx, cancel := context.WithTimeout(context.Background(), d.w.plan.NodeTimeout)
	defer cancel()
	_, _, _ = d.carry(ctx, opSweep, o, func() reply { return d.n.release(o, true, false, "") })
}

func (d *driver) Renew(ctx context.Context, held backend.Lease) error {
	o := d.owner(held)
	if d.isSpent(o) {
		return d.fail(opRenew, held, backend.ErrLost) // what is on its way may bring the lock, and takes it
	}
	r, _, err := d.carry(ctx, opRenew, o, func() reply {
		r := d.n.renew(o, held.Token, d.term(held.TTL))
		d.w.log.renewedOn(d.n.id, o, r)
		return r
	})
	switch {
	case err != nil:
		return d.fail(opRenew, held, err)
	case r.status != yes:
		return d.fail(opRenew, held, backend.ErrLost)
	}
	return nil
}

func (d *driver) Release(ctx context.Context, held backend.Lease) error {
	o, began := d.owner(held), time.Now()
	tombstone := held.Token == 0 || d.doubts(o)
	r, _, err := d.carry(ctx, opRelease, o, func() reply { return d.n.release(o, tombstone, held.Token > 0, held.Ticket) })
	switch {
	case err != nil:
		return d.fail(opRelease, held, err)
	case r.status == yes, held.Token == 0, r.status == gone && !held.Ended(began):
		return nil
	}
	return d.fail(opRelease, held, backend.ErrLost)
}

// identified is a driver whose node says who it is.
type identified struct {
	_ bypass.Safe
	*driver
}

// owner is the name of a lease's owner, which a quorum marks for nodes that say who they are.
func (d *driver) owner(l backend.Lease) owner {
	if d.w.plan.Identify {
		l.Owner, _, _ = strings.Cut(l.Owner, "/")
	}
	return d.c.owner(l)
}

// Identity sends one message for all calls of an instant. It names no owner, so only the scheduler
// would decide which call gets which fate.
func (d identified) Identity(ctx context.Context) (string, error) {
	_, err, _ := d.identity.Do(d.w.now().String(), func() (any, error) {
		_, _, err := d.carry(ctx, opIdentity, none, func() reply { return reply{} })
		return nil, err
	})
	if err != nil {
		return "", err
	}
	return d.Name(), nil
}

func (d identified) Unwrap() backend.Backend { return d.driver }
