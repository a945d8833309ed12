package lease

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/hooks"
)

// Op is the kind of an Event, and the name of a call in errors. Programs see it as a mutex.Op.
type Op string

const (
	opAcquired Op = "acquired" // the moment at which a hold begins
	opEnded    Op = "ended"    // the moment at which a hold's end is noticed
	opRenew    Op = "renew"    // one attempt to renew or to park
	opUnlock   Op = "unlock"   // a release for which Unlock or Close waits

	opLongHold Op = hooks.OpLongHold
)

// Event is one thing that happens to a hold, for Config.Observe.
type Event struct {
	Op     Op
	Key    string
	Token  backend.Token // zero for a reader
	Reader bool
	Link   context.Context // a context with the values that Hold.Announce was given

	LeaseToken backend.Token // opAcquired: the token that the store has; zero for a reader

	Held time.Duration // opEnded: how long the hold has lasted
	Why  Reason        // opEnded: why the hold was lost, or empty

	// Left is the validity that remains, and Term is the validity of the whole term. Both are set
	// only in renewal events, and only if a hold relies on the renewal.
	Left, Term time.Duration

	AfterFailure bool // opRenew: the lease's previous renewal has failed
}
