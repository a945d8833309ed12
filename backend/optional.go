package backend

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// TTLLimiter is an optional interface of a Backend that has its own upper limit for the TTL.
type TTLLimiter interface {
	// MaxTTL returns the longest term that Acquire, Renew and Wait accept. They refuse a longer
	// term with an *InvalidError for the field TTL. The limit does not change while the Backend is
	// in use. For a quorum it is the longest term that a majority of the nodes accept.
	MaxTTL() time.Duration
}

// MaxTTLOf returns the largest term that b accepts: the constant MaxTTL, unless b or a backend that
// it wraps is a TTLLimiter with a smaller one.
func MaxTTLOf(b Backend) time.Duration {
	if l, ok := As[TTLLimiter](b); ok {
		return min(l.MaxTTL(), MaxTTL)
	}
	return MaxTTL
}

// MaxPark is the longest time for which one call parks a lease.
const MaxPark = 31 * 24 * time.Hour

// Parker is an optional interface of a Backend. It keeps a key locked for a long time without
// renewals, while nobody works under the lock: after a cron job, or while a hold travels to
// another process. Without it, package mutex renews the lease, for terms of at most [MaxTTLOf].
type Parker interface {
	// Park keeps the key locked by held.Owner for at least d, counted from before the call. It acts
	// atomically, and only while that owner has the key. It never shortens a term or an earlier
	// park, and d may exceed the backend's longest term. held.Start is when the call began. A
	// repeated call parks for d again.
	//
	// Parking adds nothing to the holder's validity. The backend remembers when the holder's own
	// term ends, and until the park is over:
	//
	//   - Renew, and an Acquire by the owner, start that term anew and do not shorten the park.
	//   - Release frees the key, and Transfer gives the new owner an ordinary term.
	//   - Revoke ends the park, and keeps the key locked for what is left of the holder's term.
	//   - Inspect reports Parked, the rest of the park as Left, held.Token as Token, and by as
	//     Holder.
	//   - Other owners get ErrHeld. A grant after the park has a larger token, like any other
	//     grant.
	//
	// Like Renew, Park does not overlap other calls for the same Owner, and its ErrLost is
	// definite. After any other error the key may be parked; the caller repeats the call, goes on
	// renewing, or releases.
	//
	// A caller need not release a park. It ends by itself, so the client should keep no state for
	// it.
	//
	// A backend that can't park returns an error that matches errors.ErrUnsupported, and changes
	// nothing.
	Park(ctx context.Context, held Lease, d time.Duration, by Holder) error
}

// ValidatePark returns an *InvalidError if held is not valid or is a reader's, or if d is not a
// whole number of milliseconds from MinTTL to MaxPark.
func ValidatePark(held Lease, d time.Duration) error {
	if err := held.Validate(); err != nil {
		return err
	}
	if held.Reader {
		return &InvalidError{Field: "Reader", Reason: "can't be parked"}
	}
	if d < MinTTL || d > MaxPark || d%time.Millisecond != 0 {
		return &InvalidError{Field: "park", Reason: fmt.Sprintf("is for %v, not for whole milliseconds from %v to %v", d, MinTTL, MaxPark)}
	}
	return nil
}

// Transferrer is an optional interface of a Backend. It gives a lease to another owner, so that a
// hold can continue in another process.
type Transferrer interface {
	// Transfer makes to.Owner the holder, in one step and only while from.Owner holds the key. It
	// returns to with the TTL and the Token of the grant, as Acquire does. The token is larger than
	// from.Token and than all earlier tokens of the key.
	//
	// Afterwards no request of from.Owner succeeds, whenever it was sent. A repeated call has the
	// same effect and the same answer as one call. ErrLost is definite: neither owner holds the
	// key. After any other error the caller repeats the same call, or releases to.
	//
	// A backend that can't transfer returns an error that is errors.ErrUnsupported, before it
	// validates the leases.
	Transfer(ctx context.Context, from, to Lease) (Lease, error)
}

// ValidateTransfer returns an *InvalidError unless from and to are valid leases of one key with
// different owners, and neither is a reader.
func ValidateTransfer(from, to Lease) error {
	switch err := cmp.Or(from.Validate(), to.Validate()); {
	case err != nil:
		return err
	case from.Reader || to.Reader:
		return &InvalidError{Field: "Reader", Reason: "can't be transferred"}
	case from.Key != to.Key:
		return &InvalidError{Field: "Key", Reason: "is not that of the lease to be transferred"}
	case from.Owner == to.Owner:
		return &InvalidError{Field: "Owner", Reason: "has the lease already"}
	}
	return nil
}

// Revoker is an optional interface of a Backend. It takes a key away from a holder that hangs. The
// key stays locked for as long as that holder may still believe that it has the lock.
type Revoker interface {
	// Revoke takes the key from the hold with that token, in one step, and keeps it locked for the
	// rest of the holder's term. It ends a park. The holder's next Renew returns ErrLost, and no
	// Acquire of its Owner is granted any more. Revoke returns the rest of the term, after which
	// others can get the key. A repeated call does the same. If readers hold the key, it does all
	// this to each of them.
	//
	// ErrLost is definite: that hold does not have the key, and nothing has changed. A key without
	// an expiry stays as it is, and the error says how to remove it. A backend that can't revoke
	// returns an error that is errors.ErrUnsupported.
	Revoke(ctx context.Context, key string, token Token) (left time.Duration, err error)
}
