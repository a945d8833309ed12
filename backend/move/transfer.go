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
	from.Ticket, to.Ticket = "", ""

	var got [2]backend.Lease
	var errs [2]error
	got[0], errs[0] = b.sides[0].Transfer(ctx, from, to)
	if errors.Is(errs[0], backend.ErrLost) {
		if err := b.checkNoRival(ctx, to.Key, errs[0]); err != nil {
			return backend.Lease{}, err
		}
	} else if errs[0] != nil {
		return backend.Lease{}, errs[0]
	}
	got[1], errs[1] = b.sides[1].Transfer(ctx, from, to)
	if errs[1] != nil && !errors.Is(errs[1], backend.ErrLost) {
		return backend.Lease{}, sent{errs[1]}
	} else if errs[0] != nil && errs[1] != nil {
		return backend.Lease{}, errs[0]
	}

	for i, s := range b.sides {
		if errs[i] == nil {
			continue
		}
		var err error
		if got[i], err = s.Acquire(ctx, to); err != nil {
			return backend.Lease{}, notHeld(ctx, to.Key, err)
		}
	}
	both, err := b.agree(ctx, to, got)
	if err != nil {
		return backend.Lease{}, notHeld(ctx, to.Key, err)
	}
	return both, nil
}

// checkNoRival is called when the old store has answered a Transfer with lost. If it has given the
// lease to another importer, this one must leave the new store alone, or each would get one store.
func (b *Backend) checkNoRival(ctx context.Context, key string, lost error) error {
	seen, errs := b.inspect(ctx, key)
	switch {
	case errors.Is(errs[0], errors.ErrUnsupported):
		return lost
	case errs[0] != nil:
		return errs[0]
	case !seen[0].Held:
		return nil
	case errs[1] == nil && seen[1].Parked && !seen[0].Parked: // the rival is halfway, or only an attempt
		return backend.WrapError(ctx, "transfer", key, "", errInTheWay)
	}
	return lost
}

// notHeld returns the error of a Transfer that has one store, and whose Acquire in the other has failed.
// The caller repeats the call or releases.
func notHeld(ctx context.Context, key string, err error) error {
	if errors.Is(err, backend.ErrHeld) {
		return backend.WrapError(ctx, "transfer", key, "", errInTheWay)
	}
	return sent{err}
}
