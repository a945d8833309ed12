package telemetry

import (
	"container/list"
	"sync"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/distmutex/distmutex/backend"
)

// holder identifies a hold that is in somebody's way. It never changes.
type holder struct {
	token      backend.Token     // zero for readers, and if the store does not tell it
	leaseToken backend.Token     // the token that the store has for it; see mutex.Event.LeaseToken
	lockSpan   trace.SpanContext // of its Lock; valid only if that was traced in this process
}

func (h *holder) isKnown() bool { return h.token != 0 || h.lockSpan.IsValid() }

// lockID tells a semaphore from the mutex with the same key.
type lockID struct {
	key   string
	slots int
}

// contentionTracker knows who is in the way of the Locks of one layer. A Lock's own calls can't show that, since
// only one goroutine of a session asks the store for a key, and none does while the session holds it.
type contentionTracker struct {
	mu    sync.Mutex
	locks map[lockID]*lockState

	// A lost hold blocks its session until Unlock, which is no event. The next call for the lock shows it.
	lostHolders map[lockID]*holder
}

// maxLostHolders bounds the lost holds that a layer remembers.
const maxLostHolders = 1024

// lockState exists while a lock is held or asked for.
type lockState struct {
	inProgress int       // Locks in progress, and their calls of the backend
	holds      list.List // of localHold, from old to new
	refusedBy  *holder   // the store's last answer to a waiter, if that was ErrHeld
	unanswered bool      // the last Acquire is under way, or the last call has failed

	// The Locks that nobody has blocked so far share these. Each is nil if there are none.
	writersBlocker, readersBlocker *blockerRef
}

// blockerRef is the first holder in the way of a Lock. It is nil until there is one.
type blockerRef = atomic.Pointer[holder]

type localHold struct {
	*holder
	reader bool
}

// update calls f with the state of a lock, and forgets what is outdated afterwards.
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
	s.unanswered = false
	if s.holds.Len() == 0 {
		delete(c.locks, id)
	}
}

// beginLock notes that a Lock begins. leave has to follow.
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

// endLock notes the end of a Lock, and reports whether the store still owes an answer.
func (c *contentionTracker) endLock(id lockID) (unanswered bool) {
	c.update(id, func(s *lockState) {
		s.inProgress--
		unanswered = s.unanswered
	})
	return unanswered
}

// beginRequest notes that an Acquire or a Wait begins. answered has to follow.
func (c *contentionTracker) beginRequest(id lockID, v *callKind) {
	c.update(id, func(s *lockState) {
		s.inProgress++
		delete(c.lostHolders, id)
		if v != waitCall {
			s.unanswered = true
		}
	})
}

// endRequest notes the end of a call. refusal is nil unless it has refused a caller that goes on waiting.
func (c *contentionTracker) endRequest(id lockID, failed bool, refusal *holder) {
	c.update(id, func(s *lockState) {
		s.inProgress--
		s.unanswered = failed
		if failed || refusal != nil {
			s.refusedBy = refusal
			s.recordBlockers(id)
		}
	})
}

// addHold notes a grant. Its result is for removeHold.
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

// lostHolder returns the hold that was lost since the store was last asked for the lock, or nil.
func (c *contentionTracker) lostHolder(id lockID) *holder {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lostHolders[id]
}

// recordBlockers tells the Locks that were not blocked so far who is in their way now, if anybody is.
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

// blockingHolder returns the holder that a Lock has to wait for now, or nil. Of several it is the oldest, which
// is the most likely to hang.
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
	return newest.holder // the end of the hold before it may not be reported yet
}
