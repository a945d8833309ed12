package lease

import "time"

// Seat is a section's place at the gate, where other goroutines wait for the same key. The gate stays
// shut until the holder unlocks, whatever becomes of the lease.
//
// The keeper calls Shut first. At Unlock the gate either accepts an Offer, or gets Open.
type Seat interface {
	// Shut says that the section begins. It reports false if none may begin any more.
	Shut() bool

	// Overdue says that the section is over, although its holder has not unlocked it.
	Overdue()

	// Offer proposes the lease of the section, which was just unlocked, for the next one.
	Offer(Offer) Answer

	// Open says that an Unlock is about to return, and whether it can be repeated because its release
	// got no answer. It is called for each Unlock.
	Open(repeatable bool)

	// Forget says that a repeated Unlock has nothing to do any more.
	Forget()
}

// Offer is a lease that is good enough for another section. The goroutine that gets it from the gate has
// to begin a section on it, or give it up.
type Offer struct {
	Lease  *Keeper
	Policy *Policy // of the section that has ended: see Policy.CanFollow
	Now    time.Duration

	// TurnIsOver says that Policy.HandOver has passed, so the gate has to decline. It learns from such an
	// offer that other processes should have the key next.
	TurnIsOver bool

	WouldLinger bool // the section's policy asks that the lease wait if nobody wants it yet
	MayLinger   bool // there is time for that too
}

// Answer is the gate's answer to an Offer.
type Answer uint8

const (
	Declined Answer = iota // the keeper releases the lease
	Awaited                // a goroutine that waits will take it
	Lingers                // it waits at the open gate, until Config.EndLinger takes it back
)
