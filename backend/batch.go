package backend

import (
	"context"
	"errors"
	"fmt"
)

// These limits on the size of a batch keep one request from blocking a server for long. A backend
// may split a batch further.
const (
	MaxBatch = 256  // leases in one AcquireBatch
	MaxProbe = 1024 // keys in one Probe
)

// Batcher is an optional interface of a Backend that handles many keys in one request.
//
// Unlike other optional calls, a batch never skips a layer of middleware: batches are used only if
// the backend and every layer over it offer them.
//
// A Batcher that refuses some calls of Acquire must also implement Wait, and refuse the same leases
// there. The reason is that a Lock of a contended key may skip its first Acquire and begin with
// [Waiter.Wait], to save a request. Lock takes this shortcut only if batches are offered, since a
// layer that offers them does not assume that every lease passes through its Acquire.
//
// AcquireBatch and Probe may decline at any time, with an error that matches errors.ErrUnsupported:
// for example if the keys are on many servers, or the user lacks a permission. The caller then
// makes single calls, but may ask again for each batch. So if a backend needed a request to learn
// that it must decline, it remembers the result.
type Batcher interface {
	// Batches reports whether self supports batches. A caller passes the backend itself, as in
	// b.Batches(b). Batches returns false if self is not the receiver, or if all batches would be
	// declined. So a wrapper that only inherits the method by embedding a Batcher reports false,
	// and batches can't bypass the methods that the wrapper overrides. Batches sends no request.
	Batches(self Backend) bool

	// AcquireBatch makes one Acquire for each of 1 to MaxBatch leases with different keys, and
	// returns their results in the same order. It is not atomic: each lease is granted, refused or
	// fails by itself, and one that is not valid does not fail the others.
	//
	// Every rule of [Backend] applies to each lease as if Acquire had been called for it. If a
	// reply is lost or ctx ends, each lease without an answer has that error in its result. The
	// caller repeats, renews and releases a lease by single calls or in any other batch.
	//
	// The error of the call is nil, errors.ErrUnsupported or an *InvalidError. After an error
	// there are no results, and the call has had no effect.
	AcquireBatch(ctx context.Context, wants []Lease) ([]Result, error)

	// Probe returns a stamp for each of 1 to MaxProbe valid keys, in the same order. It changes
	// nothing. The result is a hint, not a snapshot, so no lock may depend on it.
	//
	// Waiters call Probe several times a second, so a backend that would need a request for each
	// key returns errors.ErrUnsupported instead.
	Probe(ctx context.Context, keys []string) ([]Stamp, error)
}

// Result is the answer of Acquire for one lease of a batch.
type Result struct {
	Lease Lease
	Err   error
}

// ErrPostponed means that the outcome of one lease of a batch is unknown. A layer chose not to
// retry that lease, since a retry would delay the results of the other leases. The caller should
// retry the lease with Acquire.
var ErrPostponed = errors.New("the lease is to be repeated outside its batch")

// Stamp is the state of a key in a Probe: zero if it is free, and another value if it is held,
// parked or revoked. The value changes when another owner gets the key, and rarely otherwise, so a
// waiter can tell which keys change hands. A hold's token is a good stamp. A stamp never reveals an
// owner.
type Stamp uint64

// ValidateBatch returns an *InvalidError unless there are 1 to MaxBatch leases with different keys.
// It does not validate the leases, since each has a result of its own.
func ValidateBatch(wants []Lease) error {
	if len(wants) == 0 || len(wants) > MaxBatch {
		return &InvalidError{Field: "batch", Reason: fmt.Sprintf("has %d leases, not 1 to %d", len(wants), MaxBatch)}
	}
	seen := make(map[string]struct{}, len(wants))
	for _, want := range wants {
		if _, twice := seen[want.Key]; twice {
			return &InvalidError{Field: "batch", Reason: "has a key twice"}
		}
		seen[want.Key] = struct{}{}
	}
	return nil
}

// ValidateProbe returns an *InvalidError unless there are 1 to MaxProbe keys, and all are valid.
func ValidateProbe(keys []string) error {
	if len(keys) == 0 || len(keys) > MaxProbe {
		return &InvalidError{Field: "batch", Reason: fmt.Sprintf("has %d keys, not 1 to %d", len(keys), MaxProbe)}
	}
	for _, key := range keys {
		if err := ValidateKey(key); err != nil {
			return err
		}
	}
	return nil
}
