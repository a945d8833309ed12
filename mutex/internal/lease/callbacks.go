package lease

import "time"

// HoldCallbacks tell the local lock what happens to a hold. The local lock stays locked until the
// holder unlocks, whatever becomes of the lease.
//
// The manager calls Attach first. During Hold.Unlock it calls the Unlock callback, unless the local
// lock has accepted an Offer.
type HoldCallbacks interface {
	// Attach is called when the hold begins. It returns false if new holds are no longer allowed.
	Attach() bool

	// Overdue says that the hold is over, although its holder has not unlocked it.
	Overdue()

	// Offer is called when the hold has just been unlocked. It offers the hold's lease for reuse by
	// the next hold.
	Offer(Offer) Answer

	// Unlock is called just before Hold.Unlock returns, including a repeated Hold.Unlock.
	// repeatable is true if the release got no answer, so that Hold.Unlock can be called again.
	Unlock(repeatable bool)

	// Forget says that the hold's release can no longer be retried by Unlock, so the local lock can
	// drop the hold.
	Forget()
}

// Offer describes a lease whose hold has ended, and which the manager offers to the local lock for
// reuse. The goroutine that takes the lease has to begin a hold on it, or give it up.
type Offer struct {
	Lease  *Manager
	Policy *Policy // the policy of the hold that has ended: see Policy.CanFollow
	Now    time.Duration

	// TurnIsOver says that the session's time for passing the lease around (Policy.HandOver) is
	// over. The local lock must decline the offer, and should let other processes have the key
	// next.
	TurnIsOver bool

	WouldLinger bool // the policy asks to keep the lease even if no goroutine waits for it yet
	MayLinger   bool // the lease also has enough time left to linger
}

// Answer is the local lock's answer to an Offer.
type Answer uint8

const (
	Declined Answer = iota // the manager releases the lease
	Awaited                // a waiting goroutine will take the lease

	// Lingers means that the lease stays in the unlocked local lock until Config.EndLinger removes
	// it.
	Lingers
)
