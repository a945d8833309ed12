// Package batch lets a quorum send the Acquires or Releases of concurrent calls to a node in one
// request. That only saves time: whatever a batch leaves undecided is sent alone.
package batch

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Package quorum sets these functions. They take a new *quorum.Backend, which this package can't name.
var (
	// Enable gives a quorum the nodes that take its batches, in the quorum's order.
	Enable func(quorum any, nodes []Node)

	// Force is for test rigs. It makes a quorum put each usual request into a batch, however few calls
	// there are. Other requests can join a new batch until fill returns.
	Force func(quorum any, fill func())
)

// Kind is what all requests of a batch have in common.
type Kind struct {
	Op  backend.Op    // OpAcquire or OpRelease
	TTL time.Duration // of the Acquires
}

// Node is a node of a quorum that takes batches. All requests are those of writers without a ticket:
// Acquires without a floor, or Releases of leases that the node has confirmed.
type Node interface {
	// TakesBatches reports whether Prepare is worth calling at present.
	TakesBatches() bool

	// Prepare chooses the requests that can share one round trip, and makes them Undecided. It returns
	// nil if there is none. Otherwise the caller must call send, which sets the final State of those
	// requests. send returns an error if the node has not answered.
	Prepare(Kind, []Request) (send func(context.Context) error)
}

// Request is one Acquire or Release of a batch.
type Request struct {
	Lease backend.Lease // the argument; once an Acquire is Decided, its result
	State State
	Err   error
}

// State says what has become of a Request.
type State uint8

const (
	Unsent    State = iota // the request has had no effect, and never will
	Undecided              // the request may have had an effect
	Decided                // Lease and Err are the answer that the node's Acquire or Release would have given
)
