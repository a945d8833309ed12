package backend

import (
	"context"
	"errors"
)

// Transferrer is an optional interface of a Backend, to make another owner the holder of a
// lease, so that a hold can go on in another process. Call [Transfer], which finds it below
// layers.
type Transferrer interface {
	// Transfer makes to.Owner the holder in place of from.Owner, in one step and only while
	// that has the key. It returns to with the TTL and the Token of the grant, as Acquire
	// does. The token is larger than from.Token, and than all of the key before.
	//
	// Nothing of from.Owner succeeds any more, whenever it was sent. Sent again, the call has
	// the effect and the answer of one. ErrLost is definite: neither of the two has the key.
	// After any other error the caller repeats the same call, or releases to.
	//
	// A backend that can't do it returns an error that is errors.ErrUnsupported, before it
	// looks at the leases.
	Transfer(ctx context.Context, from, to Lease) (Lease, error)
}

// Transfer asks the Transferrer of b. If it has none, the error is errors.ErrUnsupported.
func Transfer(ctx context.Context, b Backend, from, to Lease) (Lease, error) {
	t, ok := below[Transferrer](b)
	if !ok {
		return Lease{}, unsupported("transfer", to.Key)
	}
	return t.Transfer(ctx, from, to)
}

// CanTransfer says whether Transfer is supported. It sends nothing.
func CanTransfer(b Backend) bool {
	_, err := Transfer(context.Background(), b, Lease{}, Lease{})
	return !errors.Is(err, errors.ErrUnsupported)
}

// ValidateTransfer refuses leases that no Transfer takes, with an *InvalidError.
func ValidateTransfer(from, to Lease) error {
	if err := from.Validate(); err != nil {
		return err
	}
	if err := to.Validate(); err != nil {
		return err
	}
	switch {
	case from.Key != to.Key:
		return &InvalidError{Field: "Key", Reason: "is not that of the lease to be transferred"}
	case from.Owner == to.Owner:
		return &InvalidError{Field: "Owner", Reason: "has the lease already"}
	}
	return nil
}
