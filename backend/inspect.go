package backend

import (
	"context"
	"errors"
	"strings"
	"time"
)

// Inspector is an optional interface of a Backend. It tells an operator who holds a key.
type Inspector interface {
	// Inspect returns the state of a key. It changes nothing, and neither takes nor reveals an
	// owner. The state may have changed by the time the answer arrives, so no lock may depend on
	// it.
	//
	// A backend that can't inspect returns an error that is errors.ErrUnsupported.
	Inspect(ctx context.Context, key string) (Inspection, error)
}

// Inspection is the state of a key.
type Inspection struct {
	Held bool // the key is locked

	// Revoked is true if Revoke took the key from its holder. The key stays locked until Left has
	// passed.
	Revoked bool

	Token Token // the hold's token; zero if it has none or that is unknown

	// Left is the remaining time of the term. The next renewal starts the term anew.
	Left time.Duration

	// Endless is true if the key has no expiry and stays until it is deleted by hand. Left then has
	// no meaning.
	Endless bool

	Waiting int // the number of waiters; -1 if unknown

	// Holder is nil if the holder has not described itself. Package mutex sends the description
	// when a hold is a second old.
	Holder *Holder

	// Parked is true if the key stays locked without renewals (see [Parker]). Left is then the
	// remaining time of the park.
	Parked bool

	// Leftovers is the number of a quorum's nodes that still have the key parked, although the
	// lock is free: they missed the end of the park. Token and Holder then describe that park,
	// and Revoke with the token removes it.
	Leftovers int

	// Readers is the number of shared leases that hold the key. If there are any, Left is the
	// longest of their terms, and Holder is nil or describes one of the readers. Passing Token to
	// Revoke ends all shared leases, including those granted after this inspection. Token stays
	// valid for Revoke at least as long as the oldest of the readers holds the key.
	Readers int

	// WaitingReaders is the number of the waiters that are known to be readers. If it equals
	// Waiting, no writer waits, and package mutex lets new readers join a shared lease without an
	// Acquire.
	WaitingReaders int
}

// Holder describes who holds a key. The holder supplies every field, and nothing verifies them.
type Holder struct {
	Host    string    `json:"host,omitempty"`
	PID     int       `json:"pid,omitempty"`
	Process string    `json:"process,omitempty"` // the name of its program
	Label   string    `json:"label,omitempty"`   // a name that the program has chosen, or its job
	Since   time.Time `json:"since,omitzero"`    // when the hold began, by the holder's clock
}

// Clone returns h with copies of its strings, as [Lease.Clone] does.
func (h Holder) Clone() Holder {
	h.Host = strings.Clone(h.Host)
	h.Process = strings.Clone(h.Process)
	h.Label = strings.Clone(h.Label)
	return h
}

// Describer is an optional interface of a Backend that has an Inspector. It records who holds a
// key.
type Describer interface {
	// Describe stores who holds a lease, and its token. Inspect reports both while held.Owner holds
	// the key. A backend may forget them once DescribedFor has passed, so the holder repeats the
	// call.
	//
	// Describe is meant for long holds: package mutex calls it when a hold is a second old. Unlike
	// the methods of Backend, it may overlap other calls for the same Owner. It neither acquires
	// nor renews, and ErrLost is definite.
	Describe(ctx context.Context, held Lease, by Holder) error
}

// DescribedFor is the time for which a backend keeps a description.
const DescribedFor = 2 * time.Minute

// Lister is an optional interface of a Backend, which tells an operator what is locked.
type Lister interface {
	// List returns the keys that begin with prefix and are held, parked or revoked, sorted by their
	// bytes. Each key appears once, with the state that Inspect reports for it. The prefix is plain
	// text, not a pattern, and may be empty.
	//
	// The result is not a snapshot. It has every key that was parked, or held and described
	// (Describer), during the whole call. A backend may leave out holds that were never described.
	//
	// A backend that can't list returns an error that matches errors.ErrUnsupported.
	List(ctx context.Context, prefix string) ([]Listing, error)
}

// Listing is one key in the result of List.
type Listing struct {
	Key string
	Inspection
}

// ValidatePrefix returns an *InvalidError if no valid key begins with prefix.
func ValidatePrefix(prefix string) error {
	if invalid, ok := errors.AsType[*InvalidError](ValidateKey(prefix)); ok && prefix != "" {
		return &InvalidError{Field: "prefix", Reason: invalid.Reason}
	}
	return nil
}
