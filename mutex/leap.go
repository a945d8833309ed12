package mutex

import (
	"sync/atomic"
	"time"
)

const (
	leapCheck = 250 * time.Millisecond // how often the wall clock is read while there are holds, at most
	leastLeap = 100 * time.Millisecond // smaller steps are ordinary corrections
)

// leapWatch notices when the wall clock leaps ahead. That is the only sign that a virtual machine
// was paused by its host: all of its clocks stood still, and the wall clock is set afterwards.
// A leap may also be a mere correction, so it ends no hold. A renewal finds out which it was.
type leapWatch struct {
	holds   atomic.Int64 // that have not ended
	running bool         // a check is planned; this and ahead are under Session.mu
	ahead   time.Duration
}

// watchLeaps plans a check, unless one is planned or nothing is held. s.mu is held.
func (s *Session) watchLeaps() {
	if !s.leaps.running && s.leaps.holds.Load() > 0 {
		s.leaps.running = true
		time.AfterFunc(max(leapCheck, s.opts.TTL/40), s.checkLeap)
	}
}

// checkLeap has all holds renewed if the wall clock has leapt since the last check.
func (s *Session) checkLeap() {
	var holds []*Hold
	s.mu.Lock()
	ahead := s.clock.WallAhead(time.Now())
	if ahead-s.leaps.ahead >= leastLeap {
		for _, g := range s.gates {
			if g.holder != nil {
				holds = append(holds, g.holder)
			}
		}
	}
	s.leaps.running, s.leaps.ahead = false, ahead
	s.watchLeaps()
	s.mu.Unlock()
	for _, h := range holds {
		h.k.renewNow()
	}
}
