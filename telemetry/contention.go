package telemetry

import (
	"container/list"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/backend"
)

// holder identifies a hold that may block other callers. It is immutable.
type holder struct {
	token      backend.Token     // zero for readers, and if the store does not report it
	leaseToken backend.Token     // the store's token for the hold; see mutex.Event.LeaseToken
	lockSpan   trace.SpanContext // valid only if the holder's Lock was traced in this process
}

func (h *holder) isKnown() bool { return h.token != 0 || h.lockSpan.IsValid() }

// lockID identifies a lock. The number of slots distinguishes a semaphore from a mutex with the
// same key.
type lockID struct {
	key   string
	slots int
}

// contentionTracker records which holders block the Lock calls that pass through one layer. A Lock
// often can't learn its blocker from the store, because it sends no request. Only one goroutine of
// a session sends requests for a key, and no goroutine asks for a key that the session holds.
type contentionTracker struct {
	mu    sync.Mutex
	locks map[lockID]*lockState

	// lostHolders records lost holds, which keep blocking their session's other goroutines until
	// Unlock. The layer gets no event for that Unlock, so it removes an entry at the next Acquire
	// or Wait for the lock.
	lostHolders map[lockID]*holder
}

// maxLostHolders is the largest number of lost holds that a layer remembers.
const maxLostHolders = 1024

// lockState is the contention on one lock. It exists while the lock is held or asked for.
type lockState struct {
	inProgress int       // the number of running Locks, plus their backend calls
	holds      list.List // the elements are localHold, oldest first

	// refusedBy is the holder named in the store's last answer to a waiter, if that answer was
	// ErrHeld.
	refusedBy *holder

	// requestPendingOrFailed is true if the last Acquire is still in flight, or the last call has
	// failed.
	requestPendingOrFailed bool

	// writersBlocker is shared by all pending writers that no holder has blocked yet, and is nil if
	// there are no such writers. readersBlocker is the same for readers.
	writersBlocker, readersBlocker *blockerRef
}

// blockerRef points to the first holder that has blocked a Lock. The pointer is nil until the Lock
// is blocked.
type blockerRef = atomic.Pointer[holder]

type localHold struct {
	*holder
	reader bool
}

// update calls f with the state of a lock, under c.mu. If no call for the lock is in progress
// afterwards, update clears the store's last answer. If the lock also has no holder, update deletes
// its state.
func (c *contentionTracker) update(id lockID, f func(*lockState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.locks[id]
	if s == nil {
		s = new(lockState)
		c.locks[id] = s
	}
	f(s)
	if s.inProgress > 0 {
		return
	}
	s.refusedBy = nil
	s.requestPendingOrFailed = false
	if s.holds.Len() == 0 {
		delete(c.locks, id)
	}
}

// beginLock records the start of a Lock call, and returns a reference that will point to the first
// holder that blocks it. The caller must call endLock later.
func (c *contentionTracker) beginLock(id lockID, reader bool) (b *blockerRef) {
	c.update(id, func(s *lockState) {
		s.inProgress++
		if h := s.blockingHolder(id, reader); h != nil {
			b = new(blockerRef)
			b.Store(h)
			return
		}
		shared := &s.writersBlocker
		if reader {
			shared = &s.readersBlocker
		}
		if *shared == nil {
			*shared = new(blockerRef)
		}
		b = *shared
	})
	return b
}

// endLock records the end of a Lock call. It reports whether the last request for the lock is still
// in flight or has failed.
func (c *contentionTracker) endLock(id lockID) (unanswered bool) {
	c.update(id, func(s *lockState) {
		s.inProgress--
		unanswered = s.requestPendingOrFailed
	})
	return unanswered
}

// beginRequest notes that an Acquire or a Wait begins. The caller must call endRequest later.
func (c *contentionTracker) beginRequest(id lockID, v *callKind) {
	c.update(id, func(s *lockState) {
		s.inProgress++
		delete(c.lostHolders, id)
		if v != waitCall {
			s.requestPendingOrFailed = true
		}
	})
}

// endRequest records the end of an Acquire or a Wait. If the lock was held and the caller keeps
// waiting, refusal is the lock's holder. Otherwise refusal is nil.
func (c *contentionTracker) endRequest(id lockID, failed bool, refusal *holder) {
	c.update(id, func(s *lockState) {
		s.inProgress--
		s.requestPendingOrFailed = failed
		if failed || refusal != nil {
			s.refusedBy = refusal
			s.recordBlockers(id)
		}
	})
}

// addHold notes a grant, and returns the element to pass to removeHold.
func (c *contentionTracker) addHold(id lockID, h localHold) (e *list.Element) {
	c.update(id, func(s *lockState) {
		e = s.holds.PushBack(h)
		s.refusedBy = nil
		s.recordBlockers(id)
	})
	return e
}

func (c *contentionTracker) removeHold(id lockID, e *list.Element, lost bool) {
	c.update(id, func(s *lockState) {
		h := s.holds.Remove(e).(localHold)
		if !lost {
			return
		}
		for old := range c.lostHolders {
			if len(c.lostHolders) < maxLostHolders {
				break
			}
			delete(c.lostHolders, old)
		}
		c.lostHolders[id] = h.holder
	})
}

// lostHolder returns the holder that has lost the lock since the last Acquire or Wait for it, or
// nil if there is none.
func (c *contentionTracker) lostHolder(id lockID) *holder {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lostHolders[id]
}

// recordBlockers records the holder that blocks the lock now, if any, for each Lock call that has
// no recorded blocker yet.
func (s *lockState) recordBlockers(id lockID) {
	if h := s.blockingHolder(id, false); h != nil && s.writersBlocker != nil {
		s.writersBlocker.Store(h)
		s.writersBlocker = nil
	}
	if h := s.blockingHolder(id, true); h != nil && s.readersBlocker != nil {
		s.readersBlocker.Store(h)
		s.readersBlocker = nil
	}
}

// blockingHolder returns the holder that a Lock has to wait for now, or nil. Among several readers
// or semaphore holders, it returns the oldest, which is the most likely to be stuck.
func (s *lockState) blockingHolder(id lockID, reader bool) *holder {
	if s.holds.Len() < max(id.slots, 1) {
		return s.refusedBy
	}
	oldest := s.holds.Front().Value.(localHold)
	newest := s.holds.Back().Value.(localHold)
	switch {
	case newest.reader && reader:
		return s.refusedBy
	case newest.reader, id.slots > 0:
		return oldest.holder
	}
	// The newest hold is the blocker. Any older hold has ended, even if its end has not been
	// reported yet.
	return newest.holder
}
