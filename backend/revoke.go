package backend

import (
	"context"
	"time"
)

// Revoker is an optional interface of a Backend. It takes a key from a holder that hangs, and lets
// nobody else have it while that holder may still rely on it.
type Revoker interface {
	// Revoke takes the key from the hold with that token, in one step, and keeps it locked for the
	// rest of the holder's term. It ends a park. The holder's next Renew returns ErrLost, and no
	// Acquire of its Owner is granted any more. Revoke returns the rest of the term, after which
	// others can get the key. A repeated call does the same.
	//
	// ErrLost is definite: that hold does not have the key, and nothing has changed. A key without an
	// expiry stays as it is, and the error says how to remove it. A backend that can't revoke returns
	// an error that is errors.ErrUnsupported.
	Revoke(ctx context.Context, key string, token Token) (left time.Duration, err error)
}

// Revoke is [Stack.Revoke] for one call.
func Revoke(ctx context.Context, b Backend, key string, token Token) (left time.Duration, err error) {
	return unchecked(b).Revoke(ctx, key, token)
}
