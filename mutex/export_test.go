package mutex

import "time"

// SetSlept makes the session believe that the machine has slept as long as
// read says.
func (l *Leased) SetSlept(read func() time.Duration) {
	m := l.s.clock
	m.mu.Lock()
	defer m.mu.Unlock()
	m.read = func(time.Duration) time.Duration {
		m.known.Store(false) // ask again next time
		return read()
	}
	m.known.Store(false)
}

// Gates is how many keys the session keeps in mind.
func (s *Session) Gates() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.gates)
}

func (l *Leased) Session() *Session { return l.s }

// Suspended is what the kernel says.
func Suspended() time.Duration { return suspendedSinceBoot(0) }

// StepWallClock makes the session believe that the wall clock was set ahead by d.
func (s *Session) StepWallClock(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leaps.ahead -= d
}

// WatchesLeaps says whether the session has a timer for the wall clock.
func (s *Session) WatchesLeaps() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leaps.running
}
