package acquire

import (
	"fmt"
	"slices"
)

// state says which entries an Attempt may have in the store, and so what has to be released if the
// caller gets no hold. Only Attempt.enter changes it. A request in flight changes the state when a
// caller takes its answer, or gives up on it.
type state uint8

const (
	// stateBlank means that the store has no lease or queue entry for the attempt, unless a request
	// in flight creates one. Any earlier request was refused.
	stateBlank state = iota

	// stateBatched means that a batch has sent the Acquire, and no call has taken the answer yet.
	stateBatched

	// stateInDoubt means that an Acquire got no answer, so the store may have granted a lease. The
	// Acquire can be repeated.
	stateInDoubt

	// stateQueued means that a Wait may have left a queue entry or a lease. One release removes
	// both.
	stateQueued

	// stateQueuedInDoubt is like stateQueued, but the Acquire that followed the Wait got no answer.
	stateQueuedInDoubt

	// stateQueuedRefused is like stateQueued, but the Acquire that followed the Wait returned
	// ErrHeld. The next Wait must use a new Lease.Owner.
	stateQueuedRefused

	// stateLeased means that a manager has the lease, Attempt.unusedLease, and no hold has begun on
	// it.
	stateLeased
)

// stateTransitions is the whole state machine: the states that may follow each state, and their
// causes. A Lock of a free key goes from stateBlank to stateLeased, and back.
var stateTransitions = [...][]state{
	stateBlank: {
		stateLeased,  // the store granted the key, or the call inherited the last holder's lease
		stateInDoubt, // an Acquire or a Transfer got no answer
		stateQueued,  // a Wait may have reached the store
		stateBatched, // Batch.Send
	},
	stateBatched: {
		stateBlank, // a call took the answer, the batch was declined, or the attempt is abandoned
	},
	stateInDoubt: {
		stateLeased, // the repeated Acquire was granted, or an abandoned attempt needs a release
		stateBlank,  // the repeated request was refused
	},
	stateQueued: {
		stateLeased,        // a Wait or an Acquire was granted, or the attempt is abandoned
		stateQueuedRefused, // the Acquire after a Wait was refused
		stateQueuedInDoubt, // the Acquire after a Wait got no answer
	},
	stateQueuedInDoubt: {
		stateLeased,        // the repeated Acquire was granted, or the attempt is abandoned
		stateQueuedRefused, // the repeated Acquire was refused
	},
	stateQueuedRefused: {
		stateQueued, // a new owner takes the queue entry over
		stateLeased, // the attempt is abandoned
	},
	stateLeased: {
		stateBlank, // a hold began, or the lease was released, discarded or left to the next caller
	},
}

func (a *Attempt) enter(next state) {
	if next != a.state && !slices.Contains(stateTransitions[a.state], next) {
		panic(fmt.Sprintf("mutex: an attempt in state %v cannot enter state %v", a.state, next))
	}
	a.state = next
}

func (s state) String() string {
	return [...]string{"blank", "batched", "inDoubt", "queued", "queuedInDoubt", "queuedRefused", "leased"}[s]
}

// inQueue reports whether the store's queue may have an entry of the attempt.
func (s state) inQueue() bool {
	return s == stateQueued || s == stateQueuedInDoubt || s == stateQueuedRefused
}

// unanswered reports whether the last Acquire or Transfer may have been granted, although no grant
// has arrived.
func (s state) unanswered() bool { return s == stateInDoubt || s == stateQueuedInDoubt }

// afterRefusal returns the state that follows s when the store refuses an Acquire.
func (s state) afterRefusal() state {
	if s.inQueue() {
		return stateQueuedRefused
	}
	return stateBlank
}

// afterNoAnswer returns the state that follows s when an Acquire was sent and got no answer.
func (s state) afterNoAnswer() state {
	if s.inQueue() {
		return stateQueuedInDoubt
	}
	return stateInDoubt
}
