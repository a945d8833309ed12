package backend

import "context"

// Transferrer is an optional interface of a Backend. It gives a lease to another owner, so that a
// hold can continue in another process.
type Transferrer interface {
	// Transfer makes to.Owner the holder, in one step and only while from.Owner holds the key. It
	// returns to with the TTL and the Token of the grant, as Acquire does. The token is larger than
	// from.Token and than all earlier tokens of the key.
	//
	// Afterwards no request of from.Owner succeeds, whenever it was sent. A repeated call has the same
	// effect and the same answer as one call. ErrLost is definite: neither owner holds the key. After
	// any other error the caller repeats the same call, or releases to.
	//
	// A backend that can't transfer returns an error that is errors.ErrUnsupported, before it
	// validates the leases.
	Transfer(ctx context.Context, from, to Lease) (Lease, error)
}

// Deprecated: Use [Resolve] and [Stack.Transfer], which checks a call that may bypass a layer.
func Transfer(ctx context.Context, b Backend, from, to Lease) (Lease, error) {
	return unchecked(b).Transfer(ctx, from, to)
}

// Deprecated: Use [Resolve] and [Stack.CanTransfer].
func CanTransfer(b Backend) bool { return unchecked(b).CanTransfer() }

// ValidateTransfer returns an *InvalidError unless from and to are valid leases of one key with
// different owners.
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
