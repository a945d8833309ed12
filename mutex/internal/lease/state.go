package lease

// state says who is responsible for a lease. Only Manager.enter changes it.
type state uint8

const (
	idle           state = iota // no hold has it: one is about to begin, or it waits for the next caller
	held                        // a hold has it, and it is renewed
	releasePending              // its hold has ended, and Unlock or Close has to release it
	unconfirmed                 // the release of an Unlock got no answer; Unlock or Close may repeat it
	minHolding                  // its hold has ended, and MinHold keeps the key locked
	discarded                   // the pool releases it in the background
	done                        // it is released, taken or exported, or left to end on the server
)

// transitions is the whole state machine: the states that may follow each state, and their causes.
var transitions = [...][]state{
	idle: {
		held,           // Begin
		releasePending, // Close
		discarded,      // Discard, or the end of Linger
		done,           // Release
	},
	held: {
		idle,           // Unlock hands the lease over
		minHolding,     // Unlock comes before the end of MinHold
		releasePending, // any other Unlock, or a loss after which the key may still be ours
		done,           // the key was taken, or Export has succeeded
	},
	releasePending: {
		done,        // the release was answered
		unconfirmed, // it was not
		discarded,   // Unlock does not wait: the hold was lost or provisional, or AsyncUnlock applies
		minHolding,  // Close comes before the end of MinHold
	},
	unconfirmed: {
		releasePending, // another Unlock, or Close
		discarded,      // no caller will repeat the release
		done,           // the release of a concurrent Unlock was answered
	},
	minHolding: {
		discarded,      // MinHold has passed
		releasePending, // the same, but Close has noticed it first
		done,           // a park will end by itself, the key was lost, or Close leaves it locked
	},
	discarded: {
		done, // the release was answered, or is given up
	},
	done: {},
}

func (s state) String() string {
	return [...]string{"idle", "held", "releasePending", "unconfirmed", "minHolding", "discarded", "done"}[s]
}

// awaitsRelease reports whether it is up to Unlock or Close to release the lease.
func (s state) awaitsRelease() bool { return s == releasePending || s == unconfirmed }
