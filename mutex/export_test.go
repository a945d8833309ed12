package mutex

import (
	"time"

	"github.com/distmutex/distmutex/internal/clock"
)

// SetSlept makes the session believe that the machine has been suspended for as long as read says.
func (l *Leased) SetSlept(read func() time.Duration) { l.s.clock.Simulate(read) }

// Gates is how many keys the session keeps in mind.
func (s *Session) Gates() int {
	s.gates.mu.Lock()
	defer s.gates.mu.Unlock()
	return len(s.gates.byKey)
}

func (l *Leased) Session() *Session { return l.s }

// Suspended is what the kernel says.
func Suspended() time.Duration { return clock.New().Now().Suspended }

// StepWallClock makes the session believe that the wall clock was set ahead by d.
func (s *Session) StepWallClock(d time.Duration) { s.leaps.ahead.Add(int64(-d)) }

// WatchesLeaps says whether the session has a timer for the wall clock.
func (s *Session) WatchesLeaps() bool { return s.leaps.planned.Load() }
