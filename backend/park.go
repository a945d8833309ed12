package backend

import (
	"context"
	"fmt"
	"time"
)

// MaxPark is the longest time for which one call parks a lease.
const MaxPark = 31 * 24 * time.Hour

// Parker is an optional interface of a Backend. It keeps a key locked for a long time without
// renewals, while nobody works under the lock: after a cron job, or while a hold travels to
// another process. Without it, package mutex renews the lease, for terms of at most [MaxTTLOf].
type Parker interface {
	// Park keeps the key locked by held.Owner for at least d, counted from before the call, in
	// one step and only while that owner has the key. It never shortens a term or an earlier
	// park, and a backend's largest term does not bound it. held.Start is when the call began.
	// Sent again, it parks for d again.
	//
	// Parking adds nothing to the holder's validity. The backend remembers when the holder's own
	// term ends, and until the park is over:
	//
	//   - Renew, and an Acquire by the owner, start that term anew and do not shorten the park.
	//   - Release frees the key, and Transfer gives the new owner an ordinary term.
	//   - Revoke ends the park, and keeps the key locked for what is left of the holder's term.
	//   - Inspect reports Parked, the rest of the park as Left, held.Token, and by as the Holder.
	//   - Other owners get ErrHeld. A grant after the park has a larger token, as any other.
	//
	// Park is a verb like Renew: it does not overlap other calls for the same Owner, and ErrLost
	// is definite. After any other error the key may be parked; the caller repeats the call, goes
	// on renewing, or releases.
	//
	// A backend that can't park returns an error that is errors.ErrUnsupported, and changes nothing.
	Park(ctx context.Context, held Lease, d time.Duration, by Holder) error
}

// Deprecated: Use [Resolve] and [Stack.Park], which checks a call that may bypass a layer.
func Park(ctx context.Context, b Backend, held Lease, d time.Duration, by Holder) error {
	return unchecked(b).Park(ctx, held, d, by)
}

// ValidatePark returns an *InvalidError if held is not valid, or if d is not a whole number of
// milliseconds from MinTTL to MaxPark.
func ValidatePark(held Lease, d time.Duration) error {
	if err := held.Validate(); err != nil {
		return err
	}
	if d < MinTTL || d > MaxPark || d%time.Millisecond != 0 {
		return &InvalidError{Field: "park", Reason: fmt.Sprintf("is for %v, not for whole milliseconds from %v to %v", d, MinTTL, MaxPark)}
	}
	return nil
}
