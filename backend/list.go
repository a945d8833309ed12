package backend

import (
	"context"
	"errors"
)

// Lister is an optional interface of a Backend, which tells an operator what is locked.
type Lister interface {
	// List returns the keys that begin with prefix and are held, parked or revoked, sorted by
	// their bytes, each once and with what Inspect says of it. The prefix is plain text, not a
	// pattern, and may be empty.
	//
	// The result is no snapshot. It has every key that was parked, or held and described
	// (Describer), during the whole call. A backend may leave out holds that were never described.
	//
	// A backend that can't list returns an error that is errors.ErrUnsupported.
	List(ctx context.Context, prefix string) ([]Listing, error)
}

// Listing is one key in the result of List.
type Listing struct {
	Key string
	Inspection
}

// List is [Stack.List] for one call.
func List(ctx context.Context, b Backend, prefix string) ([]Listing, error) {
	return unchecked(b).List(ctx, prefix)
}

// ValidatePrefix returns an *InvalidError if no valid key begins with prefix.
func ValidatePrefix(prefix string) error {
	if invalid, ok := errors.AsType[*InvalidError](ValidateKey(prefix)); ok && prefix != "" {
		return &InvalidError{Field: "prefix", Reason: invalid.Reason}
	}
	return nil
}
