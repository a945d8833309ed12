package etcd

import (
	"context"

	"github.com/distmutex/distmutex/backend"
)

// Transfer writes the new owner into the holder's entry, so the entry stays first in the queue.
func (b *Backend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	to = to.Started()
	a := b.beginCall(to)
	defer a.endCall(to)
	e, err := a.transfer(ctx, from, to)
	if err != nil {
		return backend.Lease{}, b.wrapError(ctx, "transfer", to.Key, err)
	}
	to.Token = e.token()
	to.First = e.token()
	return to, nil
}

func (a *attempt) transfer(ctx context.Context, from, to backend.Lease) (*entry, error) {
	v, err := a.read(ctx)
	if err != nil {
		return nil, err
	}
	for range maxConflictRounds {
		e := v.first
		if !e.belongsTo(digestOf(from)) {
			// The old owner no longer holds the lock. extend succeeds if an earlier try of this
			// Transfer has taken effect, and otherwise returns ErrLost.
			return a.extend(ctx, v, to, false)
		}
		token := v.transferToken(from, to)
		if token > backend.MaxToken {
			return nil, errNoToken
		}
		spend, err := a.markSpentOp(ctx, e)
		if err != nil {
			return nil, err
		}
		if err := a.newLease(ctx, roundUpToSeconds(to.TTL)); err != nil {
			return nil, err
		}
		next := *e
		next.record = record{Owner: a.owner, TTL: a.lease.ttl, Term: a.lease.id, Token: token}
		next.lease = a.lease.id
		out, err := a.write(ctx, e, append(a.storeOps(&next, v), spend)...)
		if out.inFlight {
			a.markLeaseForRevocation()
			a.lastWriteErr = err
		}
		if err != nil {
			return nil, err
		}
		v = out.view
		if v.holds() {
			a.b.discardLease(ctx, e.Park)
		}
		if out.done {
			a.entry = v.own
			return &next, nil
		}
	}
	return nil, errEntryKeepsChanging
}
