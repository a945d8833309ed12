package hooks

import (
	"context"
	"time"
)

// RecordLists makes a new *quorum.Backend keep its list of nodes on record with those nodes, which
// are given in the quorum's order. Package quorum sets it.
var RecordLists func(quorum any, nodes []Registrar)

// Registrar is a node's record of the lists of nodes that are in use.
type Registrar interface {
	// Address returns the node's address, or "" if it is unknown.
	Address() string

	// Latency returns how long the node is known to take for an answer, or zero.
	Latency() time.Duration

	// Register records that each named list is in use for at least its life. A list that is not on
	// record comes last, or first if its name is oldest. Register returns the names of all lists that
	// are in use, in that order.
	Register(ctx context.Context, lives map[string]time.Duration, oldest string) ([]string, error)
}
