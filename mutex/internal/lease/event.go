package lease

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Op is what an Event is about, and the name of a call in errors. Programs see it as a mutex.Op.
type Op string

const (
	opAcquired Op = "acquired" // the moment at which a hold begins
	opEnded    Op = "ended"    // the moment at which its end is noticed
	opRenew    Op = "renew"    // one attempt to renew or to park
	opUnlock   Op = "unlock"   // a release for which Unlock or Close waits
)

// Event is one thing that happens to a hold, for Config.Observe.
type Event struct {
	Op     Op
	Key    string
	Token  backend.Token // zero for a reader
	Reader bool
	Link   context.Context // has the values of the context of Hold.Announce

	LeaseToken backend.Token // at the beginning: the token that the store has; zero for a reader

	Held time.Duration // at the end: how long the hold has lasted
	Why  Reason        // at the end: empty if it was not lost

	// In a renewal on which a hold relies: the validity that is left, and that of the whole term.
	Left, Term time.Duration
}
