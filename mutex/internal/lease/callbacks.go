package lease

import "time"

// HoldCallbacks tell the local lock what happens to a hold. The local lock stays locked until the
// holder unlocks, whatever becomes of the lease.
//
// The manager calls Attach first. During Hold.Unlock it calls Unlock, unless an Offer was accepted.
type HoldCallbacks interface {
	// Attach says that the hold begins. It reports false if no hold may begin any more.
	Attach() bool

	// Overdue says that the hold is over, although its holder has not unlocked it.
	Overdue()

	// Offer proposes the lease of the hold, which was just unlocked, for the next hold.
	Offer(Offer) Answer

	// Unlock says that a Hold.Unlock is about to return, and whether it can be repeated because its
	// release got no answer. It is called for each repetition too.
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

	WouldLinger bool // the hold's policy asks that the lease wait if nobody wants it yet
	MayLinger   bool // the lease also has enough time left to linger
}

// Answer is the local lock's answer to an Offer.
type Answer uint8

const (
	Declined Answer = iota // the manager releases the lease
	Awaited                // a waiting goroutine will take the lease
	Lingers                // the free local lock keeps the lease until Config.EndLinger takes it
)
