package lease

// state says who is responsible for a lease. Only Manager.enter changes it.
type state uint8

const (
	stateIdle           state = iota // a hold is about to begin, or the lease awaits a caller
	stateHeld                        // a hold has the lease, which is being renewed
	stateReleasePending              // the hold has ended; Unlock or Close must release the lease
	stateUnconfirmed                 // Unlock's release got no answer, and may be repeated
	stateMinHolding                  // the hold has ended, and MinHold keeps the key locked
	stateDiscarded                   // the pool releases the lease in the background
	stateLeft                        // Close has left the key locked
	stateDone                        // the lease is released, taken or exported, or left to expire
)

// stateTransitions is the whole state machine: the states that may follow each state, and their
// causes.
var stateTransitions = [...][]state{
	stateIdle: {
		stateHeld,           // Begin
		stateReleasePending, // Close
		stateDiscarded,      // Discard, or the end of Linger
		stateDone,           // Release
	},
	stateHeld: {
		stateIdle,           // Unlock hands the lease over
		stateMinHolding,     // Unlock comes before the end of MinHold
		stateReleasePending, // any other Unlock, or a loss after which the key may still be ours
		stateDone,           // the key was taken, or Export has succeeded
	},
	stateReleasePending: {
		stateDone,        // the release was answered
		stateLeft,        // Close finds the lease in use
		stateUnconfirmed, // the release got no answer
		stateDiscarded,   // Unlock does not wait: a lost or provisional hold, or AsyncUnlock
		stateMinHolding,  // Close comes before the end of MinHold
	},
	stateUnconfirmed: {
		stateReleasePending, // another Unlock, or Close
		stateDiscarded,      // no caller will repeat the release
		stateDone,           // a repeated release, or a concurrent Unlock, was answered
	},
	stateMinHolding: {
		stateDiscarded,      // MinHold has passed
		stateReleasePending, // Close notices before the timer does that MinHold has passed
		stateDone,           // a park ends by itself, or the key was lost
		stateLeft,           // Close does not wait for the end of MinHold
	},
	stateDiscarded: {
		stateDone, // the release was answered, or is given up
	},
	stateLeft: {
		stateDone, // Unlock has released a hold with a fixed end
	},
	stateDone: {},
}

func (s state) String() string {
	return [...]string{"idle", "held", "releasePending", "unconfirmed", "minHolding", "discarded", "left", "done"}[s]
}

// awaitsRelease reports whether it is up to Unlock or Close to release the lease.
func (s state) awaitsRelease() bool { return s == stateReleasePending || s == stateUnconfirmed }
