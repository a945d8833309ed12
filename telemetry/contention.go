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
	token backend.Token     // zero for readers, and if the store does not tell it
	lease backend.Token     // the token that the store has for it; see mutex.Event.LeaseToken
	span  trace.SpanContext // of its Lock; valid only if that was traced in this process
}

func (h *holder) isKnown() bool { return h.token != 0 || h.span.IsValid() }

// lockID tells a semaphore from the mutex with the same key.
type lockID struct {
	key   string
	slots int
}

// contention knows who is in the way of the Locks of one layer. A Lock's own calls can't show that, since
// only one goroutine of a session asks the store for a key, and none does while the session holds it.
type contention struct {
	mu    sync.Mutex
	locks map[lockID]*lockState

	// A lost hold blocks its session until Unlock, which is no event. The next call for the lock shows it.
	lost map[lockID]*holder
}

// maxLost bounds the lost holds that a layer remembers.
const maxLost = 1024

// lockState exists while a lock is held or asked for.
type lockState struct {
	asking     int       // Locks in progress, and their calls of the backend
	holds      list.List // of localHold, from old to new
	refusal    *holder   // the store's last answer to a waiter, if that was ErrHeld
	unanswered bool      // the last Acquire is under way, or the last call has failed

	// The Locks that nobody has blocked so far share these. Each is nil if there are none.
	forWriters, forReaders *blocker
}

// blocker is the first holder in the way of a Lock. It is nil until there is one.
type blocker = atomic.Pointer[holder]

type localHold struct {
	*holder
	reader bool
}

// update calls f with the state of a lock, and forgets what is outdated afterwards.
func (c *contention) update(id lockID, f func(*lockState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.locks[id]
	if s == nil {
		s = new(lockState)
		c.locks[id] = s
	}
	f(s)
	if s.asking > 0 {
		return
	}
	s.refusal = nil
	s.unanswered = false
	if s.holds.Len() == 0 {
		delete(c.locks, id)
	}
}

// enter notes that a Lock begins. leave has to follow.
func (c *contention) enter(id lockID, reader bool) (b *blocker) {
	c.update(id, func(s *lockState) {
		s.asking++
		if h := s.inTheWay(id, reader); h != nil {
			b = new(blocker)
			b.Store(h)
			return
		}
		shared := &s.forWriters
		if reader {
			shared = &s.forReaders
		}
		if *shared == nil {
			*shared = new(blocker)
		}
		b = *shared
	})
	return b
}

// leave notes the end of a Lock, and reports whether the store still owes an answer.
func (c *contention) leave(id lockID) (unanswered bool) {
	c.update(id, func(s *lockState) {
		s.asking--
		unanswered = s.unanswered
	})
	return unanswered
}

// ask notes that an Acquire or a Wait begins. answered has to follow.
func (c *contention) ask(id lockID, v *verb) {
	c.update(id, func(s *lockState) {
		s.asking++
		delete(c.lost, id)
		if v != wait {
			s.unanswered = true
		}
	})
}

// answered notes the end of a call. refusal is nil unless it has refused a caller that goes on waiting.
func (c *contention) answered(id lockID, failed bool, refusal *holder) {
	c.update(id, func(s *lockState) {
		s.asking--
		s.unanswered = failed
		if failed || refusal != nil {
			s.refusal = refusal
			s.block(id)
		}
	})
}

// addHold notes a grant. Its result is for removeHold.
func (c *contention) addHold(id lockID, h localHold) (e *list.Element) {
	c.update(id, func(s *lockState) {
		e = s.holds.PushBack(h)
		s.refusal = nil
		s.block(id)
	})
	return e
}

func (c *contention) removeHold(id lockID, e *list.Element, lost bool) {
	c.update(id, func(s *lockState) {
		h := s.holds.Remove(e).(localHold)
		if !lost {
			return
		}
		for old := range c.lost {
			if len(c.lost) < maxLost {
				break
			}
			delete(c.lost, old)
		}
		c.lost[id] = h.holder
	})
}

// lostHolder returns the hold that was lost since the store was last asked for the lock, or nil.
func (c *contention) lostHolder(id lockID) *holder {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lost[id]
}

// block tells the Locks that were not blocked so far who is in their way now, if anybody is.
func (s *lockState) block(id lockID) {
	if h := s.inTheWay(id, false); h != nil && s.forWriters != nil {
		s.forWriters.Store(h)
		s.forWriters = nil
	}
	if h := s.inTheWay(id, true); h != nil && s.forReaders != nil {
		s.forReaders.Store(h)
		s.forReaders = nil
	}
}

// inTheWay returns the holder that a Lock has to wait for now, or nil. Of several it is the oldest, which
// is the most likely to hang.
func (s *lockState) inTheWay(id lockID, reader bool) *holder {
	if s.holds.Len() < max(id.slots, 1) {
		return s.refusal
	}
	oldest := s.holds.Front().Value.(localHold)
	newest := s.holds.Back().Value.(localHold)
	switch {
	case newest.reader && reader:
		return s.refusal
	case newest.reader, id.slots > 0:
		return oldest.holder
	}
	return newest.holder // the end of the hold before it may not be reported yet
}
