package move

import (
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// attemptNotes stores a value for each attempt (a key and an owner), so that a retry can see what
// the earlier call did. The zero value is ready to use.
type attemptNotes[T any] struct {
	notes sync.Map // from attemptID to *T
}

type attemptID struct{ key, owner string }

// add stores the note for one TTL. That is long enough: a retry keeps its original Start, so a
// lease granted to a later retry would already have expired.
func (s *attemptNotes[T]) add(l backend.Lease, note T) {
	a := attemptID{l.Key, l.Owner}
	s.notes.Store(a, &note)
	// Don't delete a newer note that has replaced this one.
	time.AfterFunc(l.TTL, func() { s.notes.CompareAndDelete(a, &note) })
}

// find returns the note about l's attempt, or nil.
func (s *attemptNotes[T]) find(l backend.Lease) *T {
	if note, ok := s.notes.Load(attemptID{l.Key, l.Owner}); ok {
		return note.(*T)
	}
	return nil
}

func (s *attemptNotes[T]) remove(l backend.Lease) { s.notes.Delete(attemptID{l.Key, l.Owner}) }
