package cas

import (
	"maps"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// lateCreates remembers the terms that this client may have written long after it had read that
// their key had no record. Absence has no version. So in between, others can have held the key with
// larger tokens, and a sweep can have removed their record.
type lateCreates struct {
	mu      sync.Mutex
	ends    map[string]time.Time // by the term's stamp
	pruneAt int
}

// note is called when a Swap of s has returned. It reports whether that Swap would create a lease
// and has been under way for so long that its token can't be handed out without another read.
func (l *lateCreates) note(s *state, answered bool) (late bool) {
	if s.version != "" || s.Owner == "" || s.clock == 0 { // without a clock there is no sweep
		return false
	}
	now := time.Now()
	// Only the wall clock counts a suspension of the machine.
	late = max(now.Sub(s.asked), now.Round(0).Sub(s.asked)) > minRetain/2
	if answered && !late {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ends == nil {
		l.ends = make(map[string]time.Time)
	}
	if len(l.ends) >= l.pruneAt {
		maps.DeleteFunc(l.ends, func(_ string, end time.Time) bool { return now.After(end) })
		l.pruneAt = 2*len(l.ends) + 64
	}
	l.ends[s.Term.Stamp] = now.Add(s.Term.length() + minRetain)
	return late
}

// outdated reports whether s is such a lease, and so old that a sweep may have come before it. No
// caller knows its token, since a grant that is answered begins a term with another stamp.
func (l *lateCreates) outdated(s *state) bool {
	if s.Owner == "" || s.clock-s.First < backend.Token(minRetain.Microseconds()) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	_, noted := l.ends[s.Term.Stamp]
	return noted
}
