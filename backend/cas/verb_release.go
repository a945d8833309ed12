package cas

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/limit"
)

// Release implements [backend.Backend].
func (b *Backend) Release(ctx context.Context, held backend.Lease) error {
	if err := held.Validate(); err != nil {
		return err
	}
	ctx = limit.WithClass(ctx, limit.Release)
	r := releaseCall{
		queueMember: queueMember{call: b.newUrgentCall("release", held.Key), ticket: ticketOf(held)},
		held:        held,
		ownerDigest: digest(held.Owner),
		receipt:     backend.BeginRelease(ctx),
	}
	if done, err := r.freeWithoutRead(ctx); done {
		return err
	}
	for {
		var last *state
		err := r.update(ctx, func(s *state) error {
			last = s
			return r.decide(ctx, s)
		})
		if err != nil || held.Token != 0 {
			return err
		}
		// The lease was never granted, so its owner may have a queue entry.
		if again := r.leaveQueue(ctx, last); !again {
			return nil
		}
	}
}

// releaseCall is one call of Release.
type releaseCall struct {
	queueMember
	held        backend.Lease
	ownerDigest string
	receipt     backend.Receipt
}

// freeWithoutRead frees the key if its record is still as this client wrote it, which saves a read.
// If done is false, the caller has to read the record as usual.
func (r *releaseCall) freeWithoutRead(ctx context.Context) (done bool, err error) {
	s, known := r.tracker.lastWritten(r.key)
	onlyHolder := s.heldBy(r.ownerDigest) || len(s.readers) == 1 && s.hasReader(r.ownerDigest)
	if !known || !onlyHolder {
		return false, nil
	}
	// A release begins no term, so it needs no fresh reading of the store's clock. An estimate
	// will do for the next waiter's turn and for the sweep, on which exclusion does not depend.
	if s.hasClock() {
		s.latest = s.latest.Add(time.Since(s.askedAt))
	}
	s.markUsedFor(r.held.TTL)
	r.freeForNextWaiter(ctx, &s)

	err = r.swap(ctx, &s)
	if errors.Is(err, ErrConflict) {
		return false, nil
	}
	if err == nil {
		r.guesser.noteRelease(r.key, &s)
	}
	return true, r.wrapError(ctx, err)
}

// decide removes the caller's lease from s, and returns the error that Release should return.
func (r *releaseCall) decide(ctx context.Context, s *state) error {
	// Write even if nothing changes, to cancel any Swap of this owner that is still on its way. But
	// a write would disturb a holder, or a waiter whose turn it is. So if the key is held or
	// reserved, write only if call.read knows of such a Swap.
	if !s.held() && !s.reserved() {
		s.dirty = true
	}
	s.markUsedFor(r.held.TTL)

	wasHeld := s.heldBy(r.ownerDigest) || s.hasReader(r.ownerDigest)
	amongReaders := r.held.Reader && s.shared()
	taken := s.held() && !amongReaders
	// A duplicate of this call's write can have freed the key only if the record exists and no
	// longer names this owner.
	notFreedHere := r.duplicates == noDuplicate || !s.exists() || s.Owner == r.ownerDigest

	owns := s.Owner == r.ownerDigest && !s.isRetired(r.ownerDigest) // true even after the term
	lastReader := s.dropReader(r.ownerDigest)
	if owns || lastReader {
		r.freeForNextWaiter(ctx, s)
	}

	if wasHeld {
		return nil
	}
	answer := backend.ReleaseAnswer(r.held, taken)
	switch {
	case notFreedHere:
		r.receipt.NoteGone()
	case answer != nil && r.duplicates == knownDuplicate:
		return backend.Repeated(answer)
	}
	return answer
}

// freeForNextWaiter frees the key, and reserves it for the next waiter. It does not grant the key,
// since a dead waiter would then block it for a whole term.
//
// The lock's record already has the next waiter's number, in the queue mark. So the queue usually
// need not be read before the write, and confirmTurn reads it afterwards. That costs a second write
// if the waiter has left. So if writes are slow, freeForNextWaiter reads the queue first.
func (r *releaseCall) freeForNextWaiter(ctx context.Context, s *state) {
	s.free()
	readIsCheap := r.writeTimes.estimateNext(s.roundTrip) > 4*s.roundTrip
	// confirmTurn won't check the queue if the next waiter is a client that predates the queue
	// record.
	unconfirmed := !s.queueHasTurn()
	if s.hasQueueMark() && (readIsCheap || unconfirmed) {
		r.startNextTurn(ctx, s)
	}
}
