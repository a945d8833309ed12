package sim

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// transfer moves the lock to a new owner, with the parameter least as the floor for the new token.
// Even if the transfer fails, the node rejects later acquires by the old owner.
func (n *node) transfer(from, to owner, least backend.Token, term time.Duration) reply {
	now := n.clock()
	r := reply{status: statusNo, clock: now, quarantineEnd: n.quarantineEnds()}
	l := n.lock(to.key)
	switch {
	case l.Holder == to:
		l.Ends = max(l.Ends, now+term)
		r.status, r.token = statusYes, l.Counter
	case !l.IsFree() && l.Holder == from && !l.HasTombstone(to, now):
		l.Delete()
		r.status = statusYes
		r.token, _ = l.Grant(to, n.term(term), least, Stamp(now))
	}
	n.addTombstone(from)
	n.save()
	return r
}

// Transfer implements backend.Transferrer.
func (d *driver) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	giver, o := d.owner(from), d.owner(to)
	r, settled, err := d.roundTrip(ctx, opTransfer, o, func() reply {
		return d.n.transfer(giver, o, max(to.Token, from.Token+1), d.termOnNode(to.TTL))
	})
	if !settled {
		d.markInDoubt(o)
	}
	switch {
	case err != nil:
		return backend.Lease{}, d.wrapError(opTransfer, to, err)
	case r.quarantineEnd > 0:
		return backend.Lease{}, d.wrapError(opTransfer, to, &quorum.UncountedError{Reason: quorum.Recovering, Left: max(0, r.quarantineEnd-d.w.now())})
	case r.status == statusNo:
		if d.doubts(o) {
			d.retireOwner(o)
			go d.releaseRefusedAttempt(o)
		}
		return backend.Lease{}, d.wrapError(opTransfer, to, backend.ErrLost)
	}
	to.Token, to.First = r.token, r.token
	return to, nil
}

func (w waitingDriver) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	return backend.Resolve(w.Backend).Transfer(ctx, from, to)
}

func (t *tap) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	// Don't record a call with invalid arguments. It only asks whether the backend supports
	// Transfer.
	if backend.ValidateTransfer(from, to) != nil {
		return backend.Resolve(t.inner).Transfer(ctx, from, to)
	}
	o, nth := t.begin(opTransfer, to)
	t.c.w.log.recordAcquireStart(o)
	got, err := backend.Resolve(t.inner).Transfer(ctx, from, to)
	if err == nil {
		t.c.w.log.recordGrant(o, to, got)
	}
	t.end(opTransfer, o, nth, err)
	return got, err
}
