package mutex

import (
	"time"

	"github.com/distmutex/distmutex/internal/clock"
)

// SetSlept makes the session believe that the machine has been suspended for as long as read says.
func (l *Leased) SetSlept(read func() time.Duration) { l.s.clock.Simulate(read) }

// LocalLocks is how many keys the session keeps in mind.
func (s *Session) LocalLocks() int {
	s.locals.mu.Lock()
	defer s.locals.mu.Unlock()
	return len(s.locals.byKey)
}

func (l *Leased) Session() *Session { return l.s }

// Suspended is what the kernel says.
func Suspended() time.Duration { return clock.New().Now().Suspended }
