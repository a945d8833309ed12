package etcd

import (
	"crypto/rand"
	"sync"
)

// slot is the last part of an entry's key. Slots are reused to keep the number of deleted keys
// small: until a compaction, etcd visits every deleted key of a queue whenever it reads that queue.
type slot string

// firstSlot is the slot of a writer that does not wait: its entry is created only if the queue is
// empty.
const firstSlot slot = "first"

// slotPool hands out the slots of one backend's waiters and readers. Their names are random, so no
// other backend has the same ones.
type slotPool struct {
	mu   sync.Mutex
	free []slot
}

func (s *slotPool) take() slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := len(s.free) - 1; last >= 0 {
		taken := s.free[last]
		s.free = s.free[:last]
		return taken
	}
	return slot(rand.Text())
}

// giveBack returns a slot to the pool. The slot must have no entry, and no late request may be able
// to create one.
func (s *slotPool) giveBack(free slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free = append(s.free, free)
}
