// Package move takes each lock in two stores, so that a fleet can change its store without
// downtime:
//
//  1. Give every process the backend from [New] in place of the old backend.
//  2. When all processes have it, wait until every MinHold or Export that began earlier has ended.
//  3. Give every process the new backend alone.
//
// A process that uses both stores excludes the processes that use either store, and tokens rise
// throughout, whatever the clocks show. During the move, a lock needs both stores, and takes four
// round trips instead of one.
package move

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/nilcheck"
)

// Backend holds a key only while it has the key in both stores. A key counts as held if it is held,
// parked or revoked in either store. Backend is safe for concurrent use.
//
// An optional call is supported if both stores support it, and leases have tokens if both stores
// issue them. Batches are not supported.
type Backend struct {
	stores  [2]memberStore
	wasDown [2]atomic.Bool // whether each store was down when last inspected

	// pendingUndos records the attempts whose rollback is unconfirmed: the Release that undo sent
	// got no answer.
	pendingUndos attemptNotes[partialFailure]

	// storeAcquiredForTransfer records, for each Transfer, the index of the store that was sent an
	// Acquire instead of a Transfer, and so may have granted the key.
	storeAcquiredForTransfer attemptNotes[int]
}

// memberStore is one of the two stores.
type memberStore struct {
	*backend.Stack
	ticketPrefix byte // the first byte of this store's tickets
}

var (
	_ backend.Backend     = (*Backend)(nil)
	_ backend.Waiter      = (*Backend)(nil)
	_ backend.Inspector   = (*Backend)(nil)
	_ backend.Describer   = (*Backend)(nil)
	_ backend.Lister      = (*Backend)(nil)
	_ backend.Revoker     = (*Backend)(nil)
	_ backend.Transferrer = (*Backend)(nil)
	_ backend.Parker      = (*Backend)(nil)
	_ backend.TTLLimiter  = (*Backend)(nil)
	_ backend.Closer      = (*Backend)(nil)
)

// New returns a backend that locks in from, the old store, and in to, the new one. Each may be a
// quorum or have layers, and keeps its own time-outs. All processes must name them in the same
// order. New sends nothing. Bad arguments are a *backend.InvalidError.
func New(from, to backend.Backend) (*Backend, error) {
	switch {
	case nilcheck.IsNil(from):
		return nil, &backend.InvalidError{Field: "from", Reason: "is nil"}
	case nilcheck.IsNil(to):
		return nil, &backend.InvalidError{Field: "to", Reason: "is nil"}
	}
	return &Backend{stores: [2]memberStore{{backend.Resolve(from), 'o'}, {backend.Resolve(to), 'n'}}}, nil
}

// Acquire implements [backend.Backend]. It inspects both stores, and first asks the store that is
// down or busy. That way a failing call rarely blocks the processes that use only the other store.
func (b *Backend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := b.validate(want); err != nil {
		return backend.Lease{}, err
	}
	// Clone the lease, since pendingUndos may keep its strings after this call has returned.
	want = want.Clone()
	want = want.Started()
	if f := b.pendingUndos.find(want); f != nil {
		return b.undo(ctx, want, *f)
	}
	var got [2]backend.Lease
	first := b.surveyKey(ctx, want.Key).storeToAskFirst()
	for _, i := range [2]int{first, 1 - first} {
		s := b.stores[i]
		other := b.stores[1-i]
		var err error
		got[i], err = s.Acquire(ctx, s.withOwnTicket(want))
		if err == nil {
			continue
		}
		if i == first && !backend.IsDefinite(err) {
			return got[i], err // this call has not touched the other store
		}
		// Undo the attempt in the other store, even if this call has not asked that store yet. It
		// may have granted the key to an earlier Wait, or to an earlier try of this Acquire.
		otherGranted := i != first || b.lastGrantingStore(want.Ticket) == 1-i
		return b.undo(ctx, want, partialFailure{seen: got[i], err: err, other: other, otherGranted: otherGranted})
	}
	return b.agreeOnToken(ctx, want, got)
}

// validate checks l against the limits of both stores up front. Otherwise one store might grant a
// lease that the other store then rejects as invalid.
func (b *Backend) validate(l backend.Lease) error {
	if err := l.Validate(); err != nil {
		return err
	}
	if most := b.MaxTTL(); l.TTL > most {
		return &backend.InvalidError{Field: "TTL", Reason: fmt.Sprintf("is %v, more than the %v that both stores allow", l.TTL, most)}
	}
	return nil
}

// maxTokenRaises limits how often agreeOnToken raises the token of a grant. One raise is enough
// unless a store grants a larger token than it was asked for.
const maxTokenRaises = 4

// agreeOnToken combines the grants of the two stores into one lease, and returns it. It raises the
// smaller token to the larger, so that tokens keep rising when either store is later used alone.
// The token of a shared lease is not raised.
func (b *Backend) agreeOnToken(ctx context.Context, want backend.Lease, got [2]backend.Lease) (backend.Lease, error) {
	want.Shared = got[0].Shared && got[1].Shared
	fences := !got[0].Shared && !got[1].Shared
	for raises := 0; fences && got[0].Token != got[1].Token && min(got[0].Token, got[1].Token) != 0; raises++ {
		if raises == maxTokenRaises {
			return backend.Lease{}, backend.WrapError(ctx, "acquire", want.Key, "", errors.New("the two stores don't agree on a token"))
		}
		low := 0
		if got[1].Token < got[0].Token {
			low = 1
		}
		raise := b.stores[low].withOwnTicket(want)
		raise.Token = got[1-low].Token
		var err error
		if got[low], err = b.stores[low].Acquire(ctx, raise); err != nil {
			return b.undo(ctx, want, partialFailure{seen: got[low], err: err, other: b.stores[1-low], otherGranted: true})
		}
	}
	want.TTL = min(got[0].TTL, got[1].TTL)
	want.Token = min(got[0].Token, got[1].Token)
	want.First = 0
	if want.Token != 0 && got[0].First != 0 && got[1].First != 0 {
		want.First = max(got[0].First, got[1].First)
	}
	return want, nil
}

// Renew implements [backend.Backend].
func (b *Backend) Renew(ctx context.Context, held backend.Lease) error {
	if err := b.validate(held); err != nil {
		return err
	}
	return decisiveError(b.callBoth(func(_ int, s memberStore) error { return s.Renew(ctx, s.withOwnTicket(held)) }))
}

// Release implements [backend.Backend].
func (b *Backend) Release(ctx context.Context, held backend.Lease) error {
	found := backend.BeginRelease(ctx)
	errs := b.callBoth(func(_ int, s memberStore) error {
		ctx, onSide := backend.WithReceipt(ctx)
		err := s.Release(ctx, s.withOwnTicket(held))
		// Report the key as gone if either store has lost it, since a process that uses only that
		// store could have taken the lock meanwhile.
		if onSide.Gone() {
			found.NoteGone()
		}
		return err
	})
	// If one store returned a definite error and the other store's outcome is unknown, report the
	// unknown outcome, so that the caller repeats the call.
	for i, err := range errs {
		if err != nil && !backend.IsDefinite(err) && backend.IsDefinite(errs[1-i]) {
			return backend.Repeated(err)
		}
	}
	return decisiveError(errs)
}

// Park implements [backend.Parker]. If one store parks the key and the other then turns out to be
// unable to park, the first park is not undone: the key stays parked there until it is released.
func (b *Backend) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	if !b.stores[0].CanPark() || !b.stores[1].CanPark() {
		return &backend.Error{Op: "park", Key: held.Key, Err: errors.ErrUnsupported}
	}
	return decisiveError(b.callBoth(func(_ int, s memberStore) error { return s.Park(ctx, s.withOwnTicket(held), d, by) }))
}

// MaxTTL implements [backend.TTLLimiter].
func (b *Backend) MaxTTL() time.Duration {
	return min(backend.MaxTTLOf(b.stores[0].Stack), backend.MaxTTLOf(b.stores[1].Stack))
}

// Close closes both backends.
func (b *Backend) Close(ctx context.Context) error {
	errs := b.callBoth(func(_ int, s memberStore) error { return backend.Close(ctx, s.Stack) })
	return errors.Join(errs[:]...)
}

// callBoth calls f for the two stores at the same time, so a silent one does not hold up the other.
func (b *Backend) callBoth(f func(i int, s memberStore) error) (errs [2]error) {
	second := make(chan error, 1)
	go func() { second <- f(1, b.stores[1]) }()
	errs[0] = f(0, b.stores[0])
	errs[1] = <-second
	return errs
}

// decisiveError picks the error to return from a call that needs both stores. It prefers a definite
// answer, then an error that waiting won't cure, then any other error.
func decisiveError(errs [2]error) error {
	for _, err := range errs {
		if backend.IsDefinite(err) {
			return err
		}
	}
	err := cmp.Or(errs[0], errs[1])
	if errs[1] != nil && errors.Is(errs[0], backend.ErrUnavailable) {
		err = errs[1]
	}
	if backend.Unsent(err) && !(backend.Unsent(errs[0]) && backend.Unsent(errs[1])) {
		return backend.Repeated(err)
	}
	return err
}
