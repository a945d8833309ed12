package move

import (
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// attemptNotes stores a value for each attempt (a key and an owner), so that a retry can see what
// the earlier call did. The zero value is ready to use.
type attemptNotes[T any] struct {
	mu    sync.Mutex
	notes map[attemptID]*T
}

type attemptID struct{ key, owner string }

// add stores the note for one TTL. That is long enough: a retry keeps its original Start, so a
// lease granted to a later retry would already have expired.
func (s *attemptNotes[T]) add(l backend.Lease, note T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.notes == nil {
		s.notes = make(map[attemptID]*T)
	}
	a := attemptID{l.Key, l.Owner}
	s.notes[a] = &note
	time.AfterFunc(l.TTL, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.notes[a] == &note { // don't delete a newer note that has replaced this one
			delete(s.notes, a)
		}
	})
}

// find returns the note about l's attempt, or nil.
func (s *attemptNotes[T]) find(l backend.Lease) *T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.notes[attemptID{l.Key, l.Owner}]
}

func (s *attemptNotes[T]) remove(l backend.Lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.notes, attemptID{l.Key, l.Owner})
}
