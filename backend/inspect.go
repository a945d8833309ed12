package backend

import (
	"context"
	"errors"
	"strings"
	"time"
)

// Inspector is an optional interface of a Backend. It tells an operator who holds a key.
type Inspector interface {
	// Inspect returns the state of a key. It changes nothing, and neither takes nor reveals an owner.
	// The state may have changed by the time the answer arrives, so no lock may depend on it.
	//
	// A backend that can't inspect returns an error that is errors.ErrUnsupported.
	Inspect(ctx context.Context, key string) (Inspection, error)
}

// Inspection is the state of a key.
type Inspection struct {
	Held    bool          // the key is locked
	Revoked bool          // Revoke took the key from its holder; it stays locked for Left
	Token   Token         // the hold's token; zero if it has none or that is unknown
	Left    time.Duration // the rest of the term, which the next renewal starts anew
	Endless bool          // the key has no expiry and stays until it is deleted by hand; Left means nothing
	Waiting int           // the number of waiters; -1 if unknown
	Holder  *Holder       // nil if the holder has not described itself, as package mutex does after a second

	// Parked says that the key needs no renewal (Parker). Left is then the rest of the park.
	Parked bool

	// Leftovers is the number of a quorum's nodes that still have the key parked, although the
	// lock is free: they missed the end of the park. Token and Holder then describe that park,
	// and Revoke with the token removes it.
	Leftovers int

	// Readers is the number of shared leases that hold the key. Left is then the longest of their
	// terms, and Holder is nil or one of them. Revoke with Token ends them all, also those that have
	// joined since, at least while the oldest of them still reads.
	Readers int

	// WaitingReaders is the number of the waiters that are known to be readers. If it equals Waiting, no
	// writer waits, and package mutex lets new readers join a shared lease without an Acquire.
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

// Describer is an optional interface of a Backend that has an Inspector. It records who holds a key.
type Describer interface {
	// Describe stores who holds a lease, and its token. Inspect reports both while held.Owner holds
	// the key, but a backend may forget them DescribedFor after the call, so the holder repeats it.
	//
	// Describe is meant for long holds: package mutex calls it when a hold is a second old. Unlike the
	// verbs of Backend, it may overlap other calls for the same Owner. It neither acquires nor renews,
	// and ErrLost is definite.
	Describe(ctx context.Context, held Lease, by Holder) error
}

// DescribedFor is the time for which a backend keeps a description.
const DescribedFor = 2 * time.Minute

// Lister is an optional interface of a Backend, which tells an operator what is locked.
type Lister interface {
	// List returns the keys that begin with prefix and are held, parked or revoked, sorted by
	// their bytes, each once and with what Inspect says of it. The prefix is plain text, not a
	// pattern, and may be empty.
	//
	// The result is no snapshot. It has every key that was parked, or held and described
	// (Describer), during the whole call. A backend may leave out holds that were never described.
	//
	// A backend that can't list returns an error that is errors.ErrUnsupported.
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
