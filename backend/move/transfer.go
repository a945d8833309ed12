package move

import (
	"cmp"
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
)

// Transfer implements [backend.Transferrer]. It can also take over a lease from a process that uses
// only one of the stores. To do so, it first acquires the key in the other store. While another
// owner has the key there, the error is ErrUnavailable, and the lease stays as it is.
//
// In the reverse case, a process that uses only one store takes over a lease that is held in both.
// The key then stays parked in the unused store, until the Export ends or the key is revoked.
func (b *Backend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if !b.stores[0].CanTransfer() || !b.stores[1].CanTransfer() {
		return backend.Lease{}, &backend.Error{Op: "transfer", Key: to.Key, Err: errors.ErrUnsupported}
	}
	if err := cmp.Or(backend.ValidateTransfer(from, to), b.validate(to)); err != nil {
		return backend.Lease{}, err
	}
	// Clone the leases, since the attempt notes keep their strings after the call has returned.
	from, to = from.Clone(), to.Clone()
	to = to.Started()
	from.Ticket = ""
	to.Ticket = ""
	got, err := b.transfer(ctx, from, to)
	// Report ErrHeld as ErrLost. Here it means that one store has lost the new lease, which was
	// then released in the other store.
	if errors.Is(err, backend.ErrHeld) {
		err = &backend.Error{Op: "transfer", Key: to.Key, Err: backend.ErrLost}
	}
	if err != nil {
		return backend.Lease{}, err
	}
	return got, nil
}

func (b *Backend) transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if f := b.pendingUndos.find(to); f != nil {
		return b.undo(ctx, to, *f)
	}
	lacking, err := b.storeWithoutLease(ctx, from, to)
	if err != nil {
		return backend.Lease{}, err
	}

	// If a store lacks the lease, acquire it there before any Transfer. If that Acquire fails, the
	// exported lease is still unchanged.
	var got [2]backend.Lease
	if lacking != noStore {
		if got[lacking], err = b.acquireForTransfer(ctx, lacking, to); err != nil {
			return backend.Lease{}, err
		}
	}
	// Ask in a fixed order, so that the first store picks the winner of two concurrent imports.
	for i, s := range b.stores {
		if i == lacking {
			continue
		}
		got[i], err = s.Transfer(ctx, from, to)
		if err == nil {
			continue
		}
		if i == oldStore && lacking == noStore {
			return backend.Lease{}, err // this call has not touched the other store
		}
		return b.undo(ctx, to, partialFailure{err: err, other: b.stores[1-i], otherGranted: true})
	}
	return b.agreeOnToken(ctx, to, got)
}

// storeWithoutLease returns the store that does not have the exported lease, or noStore if both may
// have it. It inspects the stores instead of just trying a Transfer, since a store may refuse
// to.Owner after a failed Transfer.
func (b *Backend) storeWithoutLease(ctx context.Context, from, to backend.Lease) (int, error) {
	// On a retry, return the store in which the first call acquired the key. That store must not
	// get a Transfer: to.Owner already holds the key there, so the Transfer would succeed as a
	// duplicate, even if the exported lease has expired.
	if store := b.storeAcquiredForTransfer.find(to); store != nil {
		return *store, nil
	}
	seen, errs := askBoth(b, func(s memberStore) (backend.Inspection, error) { return s.Inspect(ctx, to.Key) })
	switch err := decisiveError(errs); {
	case errors.Is(err, errors.ErrUnsupported):
		return noStore, nil
	case err != nil:
		return noStore, err
	}
	inOld := matchScore(seen[oldStore], from)
	inNew := matchScore(seen[newStore], from)
	switch {
	case inOld < inNew:
		return oldStore, nil
	case inNew < inOld:
		return newStore, nil
	}
	return noStore, nil
}

// matchScore rates how well a store's holder matches the exported lease. A lease that is held in
// both stores has the same score in both. An equal token adds the most points, but does not prove a
// match: a store that takes its tokens from a counter can give the same token to a rival.
func matchScore(seen backend.Inspection, exported backend.Lease) int {
	if !seen.Held {
		return 0
	}
	points := 1
	tokenIsUnknown := seen.Token == 0 || exported.Token == 0
	if tokenIsUnknown || seen.Token == exported.Token {
		points += 2
	}
	if seen.Parked {
		points++
	}
	return points
}

// acquireForTransfer acquires the key in the store that lacks the exported lease. After an error
// the caller of Transfer repeats the call or releases.
func (b *Backend) acquireForTransfer(ctx context.Context, store int, to backend.Lease) (backend.Lease, error) {
	b.storeAcquiredForTransfer.add(to, store)
	got, err := b.stores[store].Acquire(ctx, to)
	switch {
	case errors.Is(err, backend.ErrHeld):
		// The holder may be another process that is importing the same lease. Remove the note, so
		// that a retry checks again which store lacks the lease.
		b.storeAcquiredForTransfer.remove(to)
		err = backend.Unavailable(errors.New("one store has the exported lock, and another owner has the key in the other"))
		return backend.Lease{}, backend.WrapError(ctx, "transfer", to.Key, "", err)
	case err != nil:
		return backend.Lease{}, backend.Repeated(err)
	}
	return got, nil
}
