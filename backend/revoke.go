package backend

import (
	"context"
	"time"
)

// Revoker is an optional interface of a Backend, to take a key from a holder that hangs,
// without anybody else getting it while that holder may still rely on it. Call [Revoke],
// which finds it below layers, or mutex.Session.Revoke, which waits until it is over too.
type Revoker interface {
	// Revoke makes a key nobody's for the rest of its term, in one step, if the hold with
	// that token has it. The holder's next Renew is ErrLost then, and no Acquire of its Owner
	// is granted any more. Revoke returns the rest of the term, after which others can get
	// the key. Sent again, it does the same.
	//
	// ErrLost is definite: that hold does not have the key, or not any more, and nothing has
	// changed. A key without an expiry is left as it is; the error says how to remove it.
	// A backend that can't do it returns an error that is errors.ErrUnsupported.
	Revoke(ctx context.Context, key string, token Token) (left time.Duration, err error)
}

// Revoke asks the Revoker of b. If it has none, the error is errors.ErrUnsupported. A token
// of zero is an *InvalidError: without one, the next holder could be hit.
func Revoke(ctx context.Context, b Backend, key string, token Token) (left time.Duration, err error) {
	if err := ValidateKey(key); err != nil {
		return 0, err
	}
	if token <= 0 || token > MaxToken {
		return 0, &InvalidError{Field: "Token", Reason: "is not that of a hold, so the next holder could be hit"}
	}
	r, ok := below[Revoker](b)
	if !ok {
		return 0, unsupported("revoke", key)
	}
	return r.Revoke(ctx, key, token)
}
