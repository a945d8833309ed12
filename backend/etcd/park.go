package etcd

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Park binds the entry to an etcd lease that lasts for d. The park may last longer if etcd elects a
// new leader, since that leader restarts the lease's countdown: from the last checkpoint if the
// cluster makes checkpoints, and otherwise from the full duration.
func (b *Backend) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	if err := cmp.Or(backend.ValidatePark(held, d), validateHolder(by)); err != nil {
		return err
	}
	backend.ReleaseAfterPark(ctx) // an election may prolong the park
	a := b.beginCall(held)
	defer a.endCall(held)
	return b.wrapError(ctx, "park", held.Key, a.park(ctx, held, roundUpToSeconds(d), by))
}

func (a *attempt) park(ctx context.Context, held backend.Lease, d seconds, by backend.Holder) error {
	v, err := a.read(ctx)
	if err != nil {
		return err
	}
	var made leaseID // the park lease that this call has created
	parked, err := a.update(ctx, v, func(e *entry, raftTerm uint64) error {
		// The entry is already parked by this call: an earlier request took effect, although it got
		// no answer.
		if made != 0 && e.Park == made {
			return nil
		}
		e.Token = max(e.token(), held.Token)
		e.Shown = held.Token
		e.Holder = &by
		left, err := a.b.cluster.timeToLive(ctx, e.lease, raftTerm)
		parkSuffices := left >= d && e.lease == e.Park
		if err != nil || parkSuffices {
			return err
		}
		if left >= d && e.Park != 0 { // the term outlasts both the old park and the new one
			if rest, err := a.b.cluster.timeToLive(ctx, e.Park, raftTerm); err != nil || rest >= d {
				return err
			}
		}
		if made, err = a.b.cluster.grantLease(ctx, d); err != nil {
			return err
		}
		a.parkLeases = append(a.parkLeases, e.Park, made)
		*e = e.parkedFor(d, made, left)
		return nil
	})
	if err == nil {
		a.discardParkLeases(ctx, parked.Park)
	}
	return err
}
