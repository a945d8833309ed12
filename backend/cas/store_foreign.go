package cas

import (
	"errors"
	"fmt"
	"time"
)

// Foreign is the state of another protocol's lock that is stored in the same object as a record.
// For example, the leader election of Kubernetes may use the Lease that holds the record. The store
// reports that lock in [Entry].Foreign, and shows our holders to the other protocol with [TermOf].
//
// While a foreign holder's term lasts, the key is held, and waiters queue as usual. The record's
// version must change when the foreign lock does.
type Foreign struct {
	// Holder names the foreign client that holds the lock, or is empty if none does. Inspect
	// reports it as the Label.
	Holder string

	// Stamp changes with each of the holder's renewals.
	Stamp string

	// Length is how long the foreign holder's lock lasts without a renewal. Each client counts it
	// from when it first sees Stamp.
	Length time.Duration
}

// foreignOwner is the owner of a record while a foreign client holds the key. It is too short to be
// mistaken for a digest. It is part of the stored format, so all clients must agree on it.
const foreignOwner = "foreign"

var errForeign = fmt.Errorf("%w: the holder is not a client of distmutex, so stop it by its own means", errors.ErrUnsupported)

// Term is what a record says about its holder. The zero Term means that it has none.
type Term struct {
	// Owner is a short text that names the lease. It is not a secret.
	Owner string

	// Foreign is true if the holder is the one that the store has reported in Entry.Foreign.
	Foreign bool

	// Stamp changes when the term or the park changes, and only then.
	Stamp string

	// Length is how long the holder relies on its term, and Park is how long the key stays parked.
	// Both durations began before the write that changed Stamp. Park may understate the true time
	// by the uncertainty of the store's clock, which is an Entry's Latest minus its Earliest.
	Length, Park time.Duration
}

// TermOf returns the term of a record, which may have ended. Its error is an [ErrBadRecord].
func TermOf(data []byte) (Term, error) {
	r, err := parseRecord(data)
	if err != nil {
		return Term{}, err
	}
	t := Term{
		Owner:   r.Owner,
		Foreign: r.Owner == foreignOwner,
		Stamp:   r.Term.Stamp + r.Park.Stamp,
		Length:  r.Term.length(),
		Park:    r.Park.length(),
	}
	// The term may have begun long after the park did. Report only the part of the park that was
	// left when the term began.
	if r.Park.Ends != 0 && r.Term.Ends != 0 {
		termBegan := time.UnixMicro(r.Term.Ends).Add(-t.Length)
		restOfPark := time.UnixMicro(r.Park.Ends).Sub(termBegan)
		t.Park = max(0, min(t.Park, restOfPark))
	}
	return t, nil
}
