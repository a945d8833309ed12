package move

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
)

var errInTheWay = backend.Unavailable(errors.New("one store has the exported lock, and another owner has the key in the other"))

// Transfer implements [backend.Transferrer]. It also takes over a lease from a process that uses only
// one of the stores, and then acquires the key in the other.
//
// The reverse leaves something behind: if such a process takes over a lease of both stores, the key
// stays parked in the store that it does not use, until the Export ends or the key is revoked.
func (b *Backend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if !b.sides[0].CanTransfer() || !b.sides[1].CanTransfer() {
		return backend.Lease{}, &backend.Error{Op: "transfer", Key: to.Key, Err: errors.ErrUnsupported}
	}
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	if err := b.validate(to); err != nil {
		return backend.Lease{}, err
	}
	to = to.Started()
	from.Ticket = ""
	to.Ticket = ""
	got, err := b.transfer(ctx, from, to)
	if errors.Is(err, backend.ErrHeld) { // one store has lost the new lease, and it was undone in the other
		err = &backend.Error{Op: "transfer", Key: to.Key, Err: backend.ErrLost}
	}
	if err != nil {
		return backend.Lease{}, err
	}
	return got, nil
}

func (b *Backend) transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if f := b.spent.find(to); f != nil {
		return b.undo(ctx, to, *f)
	}

	// A Transfer that fails spends its new owner, so look first for a store that lacks the lease.
	seen, errs := b.inspect(ctx, to.Key)
	if err := worst(errs); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return backend.Lease{}, err
	}
	lacks := func(i int) bool { return errs[i] == nil && lacksLease(seen, i) }

	var got [2]backend.Lease
	var err error
	for i, s := range b.sides { // the old store decides between two importers
		if lacks(i) {
			continue
		}
		got[i], err = s.Transfer(ctx, from, to)
		switch {
		case err == nil:
		case i == 0:
			return backend.Lease{}, err
		case errors.Is(err, backend.ErrLost): // the lease has just ended there, or it is another's
			return b.undo(ctx, to, failure{err: err, other: b.sides[0], granted: !lacks(0)})
		default:
			return backend.Lease{}, sent{err}
		}
	}
	for i, s := range b.sides {
		if !lacks(i) {
			continue
		}
		if got[i], err = s.Acquire(ctx, to); err != nil {
			return backend.Lease{}, notHeld(ctx, to.Key, err)
		}
	}
	return b.agree(ctx, to, got)
}

// lacksLease reports whether only the other store can have the exported lease. A lease of both looks
// the same in both. If the stores differ, the old one shows a process that the new one is about to
// refuse, or an importer that has not yet asked the new one.
func lacksLease(seen [2]backend.Inspection, i int) bool {
	old := seen[0]
	next := seen[1]
	onlyNewIsParked := next.Parked && !old.Parked
	tokensDiffer := old.Token != next.Token && min(old.Token, next.Token) != 0
	showsAnother := i == 0 && (onlyNewIsParked || tokensDiffer)
	return seen[1-i].Held && (!seen[i].Held || showsAnother)
}

// notHeld returns the error of a Transfer that has one store, and whose Acquire in the other has failed.
// The caller repeats the call or releases.
func notHeld(ctx context.Context, key string, err error) error {
	if errors.Is(err, backend.ErrHeld) {
		return backend.WrapError(ctx, "transfer", key, "", errInTheWay)
	}
	return sent{err}
}
