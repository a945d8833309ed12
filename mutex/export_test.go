package mutex

import (
	"time"

	"github.com/distmutex/distmutex/internal/clock"
)

// SetSlept simulates system suspend: the session takes the machine's total suspended time from
// read.
func (l *Leased) SetSlept(read func() time.Duration) { l.s.clock.Simulate(read) }

// LocalLocks returns the number of keys for which the session has a local lock.
func (s *Session) LocalLocks() int {
	s.locals.mu.Lock()
	defer s.locals.mu.Unlock()
	return len(s.locals.byKey)
}

func (l *Leased) Session() *Session { return l.s }

// Suspended returns the time for which the machine has been suspended, according to the kernel.
func Suspended() time.Duration { return clock.New().Now().Suspended }
